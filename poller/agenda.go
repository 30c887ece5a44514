package poller

import (
	"time"

	"github.com/outbox/outbox/poller/internal/readplan"
)

// agenda is the input to one scheduling decision of the fetch loop: which tasks are ready now, and
// when the next one will be.
type agenda struct {
	now    time.Time
	next   time.Time // when to wake up if no task is ready
	ready  [readplan.NumTasks]bool
	reader [readplan.NumTasks]*reader // per task, the reader that has waited longest
}

// wakeAt ensures that the loop wakes up no later than t. It ignores the zero time.
func (a *agenda) wakeAt(t time.Time) {
	if !t.IsZero() && t.Before(a.next) {
		a.next = t
	}
}

// add records that r needs task t at dueAt or later.
func (a *agenda) add(t readplan.Task, r *reader, dueAt time.Time) {
	switch {
	case dueAt.After(a.now):
		a.wakeAt(dueAt)
	case !a.ready[t] || r.lastTurn[t] < a.reader[t].lastTurn[t]:
		a.ready[t] = true
		a.reader[t] = r
	}
}

// choose returns the next task, and the reader (one subscriber's fetch state) to run it for. The
// reader is nil for a task that concerns the whole worker. Tasks take turns, and so do the readers
// within each task.
//
// If nothing is ready, choose returns [readplan.NoTask] and the time at which to try again.
func (l *fetchLoop) choose() (readplan.Task, *reader, time.Time) {
	now := time.Now()
	if !l.statesFresh || !now.Before(l.statesDueAt) {
		return readplan.ReadingStates, nil, time.Time{}
	}

	l.memory.Reclaim(now)
	a := agenda{now: now, next: l.statesDueAt}
	fetchAt, _ := l.nextFetch(now)
	for _, r := range l.readers {
		l.planReader(&a, r, fetchAt)
	}
	rebalanceNow, rebalanceAt := l.needsRebalance(now)
	a.ready[readplan.Rebalancing] = rebalanceNow
	a.wakeAt(rebalanceAt)

	task := l.turns.Next(a.ready)
	if task == readplan.NoTask || task == readplan.Rebalancing {
		return task, nil, a.next
	}
	r := a.reader[task]
	r.lastTurn[task] = l.turns.Current
	return task, r, a.next
}

// planReader adds r's tasks to the agenda. A task that needs more queue capacity sets no timer,
// because the loop is woken when settled events free some.
func (l *fetchLoop) planReader(a *agenda, r *reader, fetchAt time.Time) {
	if r.Name == "" { // A worker without subscribers leaves all events to others.
		return
	}
	if r.hold != nil {
		if l.sweeping == r {
			l.sweeping = nil // Let the other readers be swept.
		}
		return
	}
	if r.backfilling || l.expandsFirst(r) {
		a.add(readplan.Preparing, r, r.prepareAt)
		return
	}
	a.wakeAt(r.lanes.StartAt())
	rows, bytes := r.lanes.Capacity()
	r.lanes.HurryBlocked()
	if r.lanes.WaitingReloads() > 0 && r.canReload() {
		a.add(readplan.Reloading, r, a.now)
	}
	if (l.held.active() != 0 || l.held.leader) && r.hasCapacity(rows, bytes) {
		switch {
		case r.behind:
			fetchAt = r.nextPageAt(a.now, l.wakePending)
		case r.cursor.NeedsFetch() && !l.pace.Open:
			fetchAt = a.now
		}
		a.add(readplan.Fetching, r, fetchAt)
	}
	// The remaining tasks create more lanes (per-aggregate queues) that wait for a reload. Those
	// use memory, so their number is limited.
	if l.holdsUpScans(r) {
		if l.sweeping == r && len(l.readers) > 1 {
			l.sweeping = nil // Let the other readers be swept.
		}
		if !r.ahead.Next.IsZero() && r.lanes.MayOvertakeReplays(l.cfg.maxWaitingLanes()) {
			a.add(readplan.ScanningRetries, r, r.ahead.Next)
		}
		return
	}
	switch {
	case r.resumed || len(r.recalls) > 0:
		a.add(readplan.ScanningRetries, r, a.now)
	case !r.retries.Next.IsZero() && r.lanes.WantsRetries():
		a.add(readplan.ScanningRetries, r, r.retries.Next)
	}
	if r.replayRequested && !r.paused && r.canReload() {
		a.add(readplan.Preparing, r, r.prepareAt)
	}
	if l.sweeping == nil || l.sweeping == r {
		a.add(readplan.Sweeping, r, l.sweepAt)
	}
}

// nextFetch returns the time and the reason of the next fetch for all readers.
func (l *fetchLoop) nextFetch(now time.Time) (time.Time, readplan.Reason) {
	return l.pace.Next(now, readplan.Conditions{
		Woken:      l.wakePending,
		Listening:  l.cfg.Listening(),
		GateClosed: l.gate.Closed(),
	})
}

// sharedReplayRows limits the rows per replay statement if the worker has several subscribers.
// Their fetches have to wait for that statement, which takes about 3 ms at this size.
const sharedReplayRows = 100

// backgroundPageSize returns the page size for a replay or a backfill. It is at most rows, and at
// most sharedRows if other subscribers use the session too.
func (l *fetchLoop) backgroundPageSize(t readplan.Task, rows, sharedRows int) int {
	if len(l.readers) > 1 {
		rows = min(rows, sharedRows)
	}
	return l.sizes[t].Next(rows)
}
