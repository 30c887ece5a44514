package queue

import "github.com/outbox/outbox/poller/internal/yield"

// This file applies the decisions of package yield, which limits a subscriber's slots while its
// calls would only wait for the service's pool.

// slots returns the number of calls that may run now.
func (ls *Lanes) slots() int {
	if ls.window > 0 {
		return min(ls.window, ls.limits.Concurrency)
	}
	return ls.limits.Concurrency
}

// openWindow opens a closed window if a second call is about to start.
func (ls *Lanes) openWindow() {
	if ls.limits.OpenWindow != nil && ls.window == 0 && ls.running > 0 && ls.readyCount() > 0 {
		ls.window = ls.limits.OpenWindow()
	}
}

// TakeCalls reports the running calls, and those that have ended since the last report.
func (ls *Lanes) TakeCalls() yield.Calls {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	calls := yield.Calls{
		Limit:    ls.window,
		Running:  ls.running,
		HeldBack: ls.startable(ls.limits.Concurrency) > ls.startable(ls.slots()),
		Ended:    ls.ended,
		Failed:   ls.failed,
	}
	ls.ended = yield.Durations{}
	ls.failed = 0
	return calls
}

// SetWindow limits the slots, or closes the window if limit is 0. Running calls continue.
func (ls *Lanes) SetWindow(limit int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.window = limit
}
