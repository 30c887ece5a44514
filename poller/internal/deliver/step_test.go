package deliver

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/poller/internal/queue"
)

// All runners of a process share the lock of step mode, so one test covers the whole mode.
func TestStepMode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorker(t)
		w.takeBatches()
		w.limits.Concurrency = 4
		w.cfg.Step = time.Second
		w.cfg.AnnounceStep = func(r *queue.Row) {
			w.locked(func() { w.calls = append(w.calls, fmt.Sprint("announce:", r.ID)) })
		}
		var owns, losesQueue atomic.Bool
		w.cfg.Owns = func() bool {
			if losesQueue.Load() {
				w.lanes.Discard()
			}
			return owns.Load()
		}

		w.run(w.row(100), w.row(200))
		w.expectCalls("", "another worker may own the outbox")
		sleep(time.Second) // A wrongly started step would otherwise keep the lock.

		owns.Store(true)
		w.run()
		w.expectWake(false, "the pause after the event has not ended")
		sleep(time.Second)
		w.expectWake(true, "it starts the next step")
		w.expectCalls("announce:100 100", "a step names one event, and then delivers it alone")

		losesQueue.Store(true)
		w.run()
		w.expectCalls("announce:100 100", "event 200 was dropped after the step had begun")
	})
}
