package settle

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

var receipt = &dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true}

// The documentation promises these figures, so update it when they change. All other tests derive
// their times from the constants.
func TestDocumentedPacing(t *testing.T) {
	t.Parallel()
	expect.Equal(t, "minLinger", minLinger, 10*ms, "ARCHITECTURE.md states it")
	expect.Equal(t, "maxLinger", maxLinger, 80*ms, "docs/performance.md and ARCHITECTURE.md state it")
	expect.Equal(t, "stampInterval", stampInterval, 100*ms, "docs/performance.md states it")
}

// Under a steady load, batching keeps the number of writes independent of the event rate. No
// outcome waits longer than maxLinger.
func TestMarksPerSecond(t *testing.T) {
	t.Parallel()
	const (
		seconds = 5
		topRate = 5000
		// No batch fills up within maxLinger.
		flushAt = int(topRate*maxLinger/time.Second) * 5 / 4
		// The extra writes are those while the linger time grows, and the one at the drain.
		maxWrites = int(seconds*time.Second/maxLinger) + 8
	)
	plain := queue.Delivered
	for rate, result := range map[int]*dispatch.Outcome{
		300: plain, 1000: plain, 3000: plain, topRate: plain,
		20: receipt, 50: receipt, 100: receipt, 2000: receipt,
	} {
		t.Run(fmt.Sprint(rate, " events a second"), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				interval := time.Second / time.Duration(rate)
				writes := 0
				written := 0
				longest := time.Duration(0)
				write := func(_ context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
					writes++
					written += len(batch)
					longest = max(longest, time.Since(began)-time.Duration(batch[0].Row.ID)*interval)
					return nil, nil
				}
				s := New(write, func([]queue.Settlement) {}, Batch{Outcomes: flushAt, Bytes: 1 << 20}, zerolog.Nop())
				drain := make(chan struct{})
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					s.Run(t.Context(), drain)
				}()
				for id := range int64(seconds * rate) {
					s.Add(queue.Outcome{Row: &queue.Row{ID: id}, Result: result})
					time.Sleep(interval)
				}
				close(drain)
				<-ended
				if writes > maxWrites || written != seconds*rate || longest > maxLinger {
					t.Errorf("%d writes in %d s, of %d outcomes; one has waited for %s", writes, seconds, written, longest)
				}
			})
		})
	}
}

func TestEndOfABacklogWaitsBriefly(t *testing.T) {
	t.Parallel()
	several := []queue.Outcome{{Row: &queue.Row{ID: 1}}, {Row: &queue.Row{ID: 2}}}
	wait := nextLinger(maxLinger, several, true)
	if wait != minLinger {
		t.Errorf("after a full batch the settler waits for %s", wait)
	}
}

// The order of an event's subscribers does not matter.
func TestOnlyReceiptsLingerAfterOneEvent(t *testing.T) {
	t.Parallel()
	results := []*dispatch.Outcome{receipt, queue.Delivered, {Kind: dispatch.Retry}}
	for _, first := range results {
		for _, second := range results {
			for _, full := range []bool{false, true} {
				want := minLinger
				if first == receipt && second == receipt && !full {
					want = maxLinger
				}
				row := &queue.Row{ID: 1}
				got := nextLinger(minLinger, []queue.Outcome{{Row: row, Result: first}, {Row: row, Result: second}}, full)
				if got != want {
					t.Errorf("after %+v and %+v (full: %t), the settler waits for %s", first, second, full, got)
				}
			}
		}
	}
}

func TestSkippedEventsLinger(t *testing.T) {
	t.Parallel()
	skipped := queue.Outcome{Row: &queue.Row{ID: 1, Unwanted: true}, Result: queue.Delivered}
	if wait := nextLinger(minLinger, []queue.Outcome{skipped}, false); wait != maxLinger {
		t.Errorf("after a skipped event the settler waits for %s", wait)
	}
}

// Subscribers that share a skip fill a batch as if each had its own outcome, so published_at does
// not come later for the sharing. Their writes still keep the minimum distance.
func TestSharedSkipsFillABatch(t *testing.T) {
	t.Parallel()
	const flushAt = 500
	for _, c := range []struct{ subscribers, rate int }{{20, 1000}, {50, 500}, {200, 50}, {200, 1000}} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			interval := time.Second / time.Duration(c.rate)
			writes := 0
			longest := time.Duration(0)
			write := func(_ context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
				writes++
				longest = max(longest, time.Since(began)-time.Duration(batch[0].Row.ID)*interval)
				return nil, nil
			}
			s := New(write, func([]queue.Settlement) {}, Batch{Outcomes: flushAt, Bytes: 1 << 20}, zerolog.Nop())
			others := queue.NewSubscribers(c.subscribers)
			for i := 1; i < c.subscribers; i++ {
				others.Add(i)
			}
			drain := make(chan struct{})
			go func() {
				defer close(drain)
				for id := range int64(c.rate) {
					s.Add(queue.Outcome{Row: &queue.Row{ID: id, Unwanted: true, AlsoSkippedBy: others}, Result: queue.Delivered})
					time.Sleep(interval)
				}
			}()
			s.Run(t.Context(), drain)

			wantWait := max(minLinger, interval*flushAt/time.Duration(c.subscribers))
			wantWrites := int(roundUp(time.Second, minLinger)/minLinger) + 1
			if longest > wantWait || writes > wantWrites {
				t.Errorf("%+v: got %d writes and a wait of %s, want at most %d and %s", c, writes, longest, wantWrites, wantWait)
			}
		})
	}
}

func TestTimesOfWrites(t *testing.T) {
	t.Parallel()
	success := outcome(0, 2, queue.Delivered)
	sharedSkip := outcome(0, 2, queue.Delivered)
	sharedSkip.Row.AlsoSkippedBy = queue.NewSubscribers(2)
	sharedSkip.Row.AlsoSkippedBy.Add(1)
	// The outcomes arrive during a write of 1 ms, after which the settler would linger for
	// maxLinger, stretched to twice that.
	for name, c := range map[string]struct {
		outcome queue.Outcome
		n       int
		want    []time.Duration
	}{
		"a batch that is not full lingers":                {success, fullBatch.Outcomes - 1, []time.Duration{2 * maxLinger}},
		"one that shared skips just fill lingers briefly": {sharedSkip, fullBatch.Outcomes / 2, []time.Duration{minLinger}},
		"the rest of an oversized batch does not linger":  {outcome(0, 2, receipt), 1001, []time.Duration{1 * ms, 2 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				var times []time.Duration
				write := func(context.Context, []queue.Outcome) ([]queue.Settlement, error) {
					times = append(times, time.Since(began))
					time.Sleep(ms)
					return nil, nil
				}
				s := New(write, func([]queue.Settlement) {}, fullBatch, zerolog.Nop())
				s.Stretch = func(d time.Duration) time.Duration { return 2 * d }
				s.Add(outcome(0, 1, receipt))
				time.AfterFunc(ms/2, func() {
					for range c.n {
						s.Add(c.outcome)
					}
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				s.Run(ctx, nil)
				expect.Items(t, "times of the later writes", times[1:], c.want...)
			})
		})
	}
}
