package retry_test

import (
	"math"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch/internal/retry"
)

// linear waits n times its duration after attempt n.
type linear time.Duration

func (l linear) Delay(attempt int) (time.Duration, bool) {
	return time.Duration(attempt) * time.Duration(l), true
}

// newScheduler returns a scheduler that allows three attempts, and waits n hours after attempt n.
func newScheduler() *retry.Scheduler {
	return &retry.Scheduler{Defaults: retry.Options{Policy: linear(time.Hour), MaxAttempts: 3}, CallPolicy: retry.Policy.Delay}
}

func TestNextDelay(t *testing.T) {
	t.Parallel()
	const tenYears = 10 * 365 * 24 * time.Hour
	for _, tc := range []struct {
		name      string
		options   retry.Options
		impatient bool
		attempt   int
		delay     time.Duration
		again     bool
	}{
		{"the default policy decides", retry.Options{}, false, 2, 2 * time.Hour, true},
		{"nothing follows the last attempt", retry.Options{}, false, 3, 0, false},
		{"nothing follows an operator's retry", retry.Options{}, false, 4, 0, false},
		{"a subscriber's limit wins", retry.Options{MaxAttempts: 4}, false, 3, 3 * time.Hour, true},
		{"a subscriber's policy wins", retry.Options{Policy: linear(time.Second)}, false, 2, 2 * time.Second, true},
		{"a ladder without steps gives up", retry.Options{Policy: retry.Ladder(nil)}, false, 1, 0, false},
		{"a delay is never negative", retry.Options{Policy: linear(-1)}, false, 1, 0, true},
		{"a delay is at most ten years", retry.Options{Policy: linear(tenYears)}, false, 2, tenYears, true},
		{"an impatient scheduler does not wait", retry.Options{}, true, 1, 0, true},
		{"an impatient scheduler still gives up", retry.Options{Policy: retry.Ladder(nil)}, true, 1, 0, false},
	} {
		s := newScheduler()
		s.Impatient = tc.impatient
		if delay, again := s.NextDelay(tc.options, tc.attempt); delay != tc.delay || again != tc.again {
			t.Errorf("NextDelay = %s, %t, want %s, %t: %s", delay, again, tc.delay, tc.again, tc.name)
		}
	}
}

func TestSchedule(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name              string
		attempts, entries int
		last              time.Duration
	}{
		{"no delay follows the last attempt", 3, 2, 2 * time.Hour},
		{"up to 100 delays are listed", 101, 100, 100 * time.Hour},
		{"the 100th entry is the mean of the remaining delays", 201, 100, 150 * time.Hour},
		{"the mean ends at attempt 1,000", math.MaxInt, 100, 550 * time.Hour},
	} {
		attempts, delays := newScheduler().Schedule(retry.Options{MaxAttempts: tc.attempts})
		if attempts != tc.attempts {
			t.Errorf("attempts = %d, want %d: the policy never gives up", attempts, tc.attempts)
		}
		if len(delays) != tc.entries {
			t.Fatalf("got %d delays, want %d: %s", len(delays), tc.entries, tc.name)
		}
		if last := delays[len(delays)-1]; last != tc.last {
			t.Errorf("last delay = %s, want %s: %s", last, tc.last, tc.name)
		}
	}
}

func TestMergeFillsUnsetOptions(t *testing.T) {
	t.Parallel()
	limit := retry.Options{MaxAttempts: 3}
	policy := retry.Options{Policy: linear(time.Hour)}
	both := retry.Options{MaxAttempts: 3, Policy: linear(time.Hour)}
	for _, pair := range [][2]retry.Options{{limit, policy}, {policy, limit}, {both, both}} {
		if got, err := pair[0].Merge(pair[1]); got != both || err != nil {
			t.Errorf("merging %+v gives %+v, %v, want %+v", pair, got, err, both)
		}
	}
}

func TestMergeRefusesContradictions(t *testing.T) {
	t.Parallel()
	ladder := func(steps ...time.Duration) retry.Options { return retry.Options{Policy: retry.Ladder(steps)} }
	backOff := retry.Options{Policy: retry.BackOff{New: limited(1)}}
	for _, tc := range []struct {
		name          string
		first, second retry.Options
		refused       bool
	}{
		{"different limits", retry.Options{MaxAttempts: 3}, retry.Options{MaxAttempts: 4}, true},
		{"ladders with the same steps", ladder(1, 2), ladder(1, 2), false},
		{"ladders with different steps", ladder(1, 2), ladder(1, 3), true},
		{"an empty ladder and a backoff", ladder(), backOff, true},
		{"the same backoff twice", backOff, backOff, false},
		{"different backoffs", backOff, retry.Options{Policy: retry.BackOff{New: limited(2)}}, true},
		{"pointers to equal policies", retry.Options{Policy: new(linear(1))}, retry.Options{Policy: new(linear(1))}, false},
	} {
		if _, err := tc.first.Merge(tc.second); (err != nil) != tc.refused {
			t.Errorf("%s: error = %v, want an error: %t", tc.name, err, tc.refused)
		}
	}
}
