package settle

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/poller/internal/queue"
)

// Under a steady load, batching keeps the number of writes independent of the event rate. No
// outcome waits longer than the documented 80 ms.
func TestMarksPerSecond(t *testing.T) {
	t.Parallel()
	const seconds = 5
	for _, rate := range []int{300, 1000, 3000, 5000} {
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
				s := New(write, func([]queue.Settlement) {}, Batch{Outcomes: 500, Bytes: 1 << 20}, zerolog.Nop())
				drain := make(chan struct{})
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					s.Run(t.Context(), drain)
				}()
				for id := range int64(seconds * rate) {
					s.Add(queue.Outcome{Row: &queue.Row{ID: id}, Result: queue.Delivered})
					time.Sleep(interval)
				}
				close(drain)
				<-ended
				if writes > 14*seconds || written != seconds*rate || longest > 80*time.Millisecond {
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
