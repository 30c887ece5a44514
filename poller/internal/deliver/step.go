package deliver

import (
	"sync"
	"time"
)

// stepping is held during a step. A crash ends all workers of the process, so they share it.
var stepping sync.Mutex

// step replaces [Runner.work] in step mode. It names one event, and delivers it while no other
// handler runs.
func (r *Runner) step() {
	stepping.Lock()
	defer stepping.Unlock()
	r.wakePending.Store(false) // under the lock, so that at most one goroutine waits for it
	if !r.cfg.Owns() {
		return
	}
	row := r.cfg.Queues().Next()
	if row == nil {
		return
	}
	r.cfg.AnnounceStep(row)
	r.deliverOne(row.Origin.HandlerContext, row)

	// The deferred calls of a panicking goroutine can let the handler return before the process dies.
	time.Sleep(r.cfg.Step)
	r.cfg.WakeLoop() // which starts the next step
}
