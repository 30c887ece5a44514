package queue

import (
	"time"

	"github.com/outbox/outbox/dispatch"
)

// What lanes do while their receiver is away.

// ProbeAt returns when to start a handler that finds out whether the receiver is back; zero: it is
// not away.
func (ls *Lanes) ProbeAt() (at time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.paused && ls.receiver.away && ls.receiver.probe == nil && !(ls.fresh.empty() && ls.retries.empty()) {
		at = ls.receiver.probeAt
	}
	return at
}

// ReceiverState returns why the receiver is away (nil: it is there), and how often it has come back.
func (ls *Lanes) ReceiverState() (away *absence, returns int64) {
	returns = ls.returns.Load()
	return ls.absence.Load(), returns
}

// spares reports whether an outcome does not count, since the receiver is away. Then the event is
// the first of its lane again.
func (ls *Lanes) spares(o Outcome) bool {
	if o.Result.Kind == dispatch.Untouched || o.Result.Passed {
		if ls.receiver.probe == o.Row {
			ls.receiver.probe = nil
		}
		return false
	}
	if !o.Result.Unavailable && ls.receiver.failed == 0 {
		return false
	}
	now := ls.limits.Now()
	counts, changed := ls.receiver.ended(o.Row, o.Result, now)
	switch {
	case changed && ls.receiver.away:
		ls.absence.Store(&absence{now, o.Result.Error})
	case changed:
		ls.absence.Store(nil)
		ls.returns.Add(1)
	case o.Result.Unavailable:
		if was := ls.absence.Load(); was != nil && was.Reason != o.Result.Error { // such as a proxy that is there again
			ls.absence.Store(&absence{was.Since, o.Result.Error})
		}
	}
	if counts {
		return false
	}
	l := ls.vacate(o.Row)
	if !ls.mine.Has(l.partition) { // another worker will have it
		ls.drop(o.Row)
		ls.arrange(l)
		return true
	}
	ls.putBack(l, o.Row)
	return true
}
