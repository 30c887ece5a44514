package deliver

import (
	"sync"
	"time"
)

// stepping is held during a step. A crash ends all workers of the process, so they share it.
var stepping sync.Mutex

// step replaces [Runner.work] in step mode. It names one event, and delivers it while no other
// handler runs.
func (h *Runner) step() {
	stepping.Lock()
	defer stepping.Unlock()
	h.wakePending.Store(false) // under the lock, so that at most one goroutine waits for it
	if !h.cfg.Owns() {
		return
	}
	r := h.cfg.Queues().Next()
	if r == nil {
		return
	}
	h.cfg.AnnounceStep(r)
	h.deliverOne(r)

	// The deferred calls of a panicking goroutine can let the handler return before the process dies.
	time.Sleep(h.cfg.Step)
	h.cfg.WakeLoop() // which starts the next step
}
