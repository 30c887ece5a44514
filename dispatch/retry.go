package dispatch

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// maxDelay bounds every delay, so that now() + delay is always a valid timestamp.
const maxDelay = 10 * 365 * 24 * time.Hour

// minFreeDelay is the minimum delay of a free retry: one that does not count as an attempt. Free
// retries can repeat forever, so they must not become a busy loop.
const minFreeDelay = time.Second

// maxFreeRate is the maximum sustained number of free retries per second. Without it, a missing
// topic with 20,000 waiting aggregates would saturate a CPU core.
const maxFreeRate = 1000

// retrySpreader delays free retries so that they do not exceed maxFreeRate. The zero value is ready
// to use.
type retrySpreader struct {
	mu   sync.Mutex
	next time.Time // next unreserved time slot
}

// reserve reserves a time slot for one retry, and returns the amount to add to its delay.
func (s *retrySpreader) reserve(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next.Before(now) {
		s.next = now
	}
	d := s.next.Sub(now)
	s.next = s.next.Add(time.Second / maxFreeRate)
	return d
}

// RetryPolicy decides how long a failed event waits. It must be safe for concurrent use.
type RetryPolicy interface {
	// Delay returns the time between the failed attempt (1 for the first delivery) and the next
	// one. If ok is false, the event becomes a dead letter, regardless of [Config.MaxAttempts].
	Delay(attempt int) (d time.Duration, ok bool)
}

// DefaultRetry returns the default [Ladder]. It starts with the delays of the outbox specification
// (1 min, 5 min, 15 min, 1 h), and continues with 3 h, 6 h, 12 h, 24 h and 24 h. With the default
// of ten attempts, the last failure comes about three days after the first.
func DefaultRetry() RetryPolicy {
	return Ladder(
		time.Minute, 5*time.Minute, 15*time.Minute, time.Hour,
		3*time.Hour, 6*time.Hour, 12*time.Hour, 24*time.Hour, 24*time.Hour,
	)
}

// Ladder returns a policy that waits steps[0] after the first failure, steps[1] after the second,
// and so on. It adds up to 10% jitter, so that events that failed together are not retried in one
// burst.
//
// The last step repeats until [Config.MaxAttempts] is reached. Without steps, events are never
// retried. A negative step counts as 0.
func Ladder(steps ...time.Duration) RetryPolicy {
	return ladder{steps: steps, jitter: rand.Float64}
}

type ladder struct {
	steps  []time.Duration
	jitter func() float64 // in [0, 1)
}

func (l ladder) Delay(attempt int) (time.Duration, bool) {
	if len(l.steps) == 0 {
		return 0, false
	}
	index := min(max(attempt, 1), len(l.steps)) - 1
	step := clampDelay(l.steps[index])
	return step + time.Duration(float64(step)*0.1*l.jitter()), true
}

// maxBackOffSteps bounds the work of one Delay: the state of a BackOff is not kept between
// attempts, so attempt n costs n steps.
const maxBackOffSteps = 1000

// BackOff adapts a backoff from github.com/cenkalti/backoff/v4 to a [RetryPolicy]. A failed event
// may wait for days and be retried by another process, so no backoff state is kept. For attempt n,
// the policy calls newBackOff, advances the result n times (at most 1,000), and uses the last
// delay. backoff.Stop, or any negative delay, ends the retries.
//
// Therefore:
//   - Set MaxElapsedTime to 0 (backoff.WithMaxElapsedTime(0)) and leave the limit to
//     Config.MaxAttempts. The library's default of 15 minutes does not measure the age of the
//     event, but it still ends the retries at the first single delay that is longer than it.
//   - Do not use backoff.WithContext: a cancelled context would turn a failure into a dead letter.
//   - newBackOff must return a new value each time: a BackOff is not safe for concurrent use.
func BackOff(newBackOff func() backoff.BackOff) RetryPolicy { return backOff{newBackOff} }

type backOff struct{ newBackOff func() backoff.BackOff }

func (p backOff) Delay(attempt int) (d time.Duration, ok bool) {
	b := p.newBackOff()
	b.Reset() // one made as a struct literal has no first interval yet
	for range min(max(attempt, 1), maxBackOffSteps) {
		d = b.NextBackOff()
		if d < 0 {
			return 0, false
		}
	}
	return d, true
}

// ImpatientRetry is a policy for tests that retries at once. As [Config.Retry], it also removes the
// delays of [WithRetry].
type ImpatientRetry struct{}

// Delay implements [RetryPolicy].
func (ImpatientRetry) Delay(int) (time.Duration, bool) { return 0, true }

// Schedule describes the retries of one subscriber.
type Schedule struct {
	// Attempts is the number of failed attempts after which an event becomes a dead letter.
	Attempts int `json:"attempts"`
	// Delays holds the delay after the first failed attempt, after the second, and so on. It has at
	// most 100 entries. The 100th is the mean of the remaining delays, up to attempt 1,000.
	Delays []time.Duration `json:"delays_ns"`
}

// Delays returns [Schedule.Delays] for a subscriber without retry options.
func (d *Dispatcher) Delays() []time.Duration { return d.schedule(retryOptions{}).Delays }

// Schedules returns the schedule of each subscriber, by name.
func (d *Dispatcher) Schedules() map[string]Schedule {
	common := d.schedule(retryOptions{}) // once, because a long schedule of a BackOff is costly
	schedules := make(map[string]Schedule)
	for _, name := range d.Subscribers() {
		schedules[name] = common
		if o := d.retries[name]; o.policy != nil || o.maxAttempts != 0 {
			schedules[name] = d.schedule(o)
		}
	}
	return schedules
}

func (d *Dispatcher) schedule(o retryOptions) Schedule {
	const (
		maxEntries  = 100
		lastAttempt = 1000 // MaxAttempts can be too large to count up to
	)
	var delays []time.Duration
	for attempt := 1; attempt <= lastAttempt; attempt++ {
		delay, again := d.nextDelay(o, attempt)
		if !again {
			return Schedule{Attempts: attempt, Delays: delays}
		}
		if attempt <= maxEntries {
			delays = append(delays, delay)
			continue
		}
		mean := &delays[maxEntries-1]
		*mean += (delay - *mean) / time.Duration(attempt-maxEntries+1)
	}
	return Schedule{Attempts: cmp.Or(o.maxAttempts, d.maxAttempts), Delays: delays}
}

// nextDelay returns the delay after the given failed attempt. ok is false if no attempt follows.
func (d *Dispatcher) nextDelay(o retryOptions, attempt int) (delay time.Duration, ok bool) {
	if attempt >= cmp.Or(o.maxAttempts, d.maxAttempts) {
		return 0, false
	}
	delay, ok = d.policyDelay(cmp.Or(o.policy, d.retry), attempt)
	if d.retry == (ImpatientRetry{}) {
		return 0, ok
	}
	return clampDelay(delay), ok
}

// policyDelay calls the retry policy, and falls back to [DefaultRetry] if it panics. The policy is
// user code, which must not crash the worker or lose the event.
func (d *Dispatcher) policyDelay(policy RetryPolicy, attempt int) (delay time.Duration, ok bool) {
	defer func() {
		if r := recover(); r != nil {
			d.log.Error().
				Int("attempt", attempt).
				Str("error", CleanError(fmt.Sprintf("panic: %v", r))).
				Bytes("stack", debug.Stack()).
				Msg("retry_policy_panicked")
			delay, ok = DefaultRetry().Delay(attempt)
		}
	}()
	return policy.Delay(attempt)
}

func clampDelay(d time.Duration) time.Duration { return min(max(d, 0), maxDelay) }
