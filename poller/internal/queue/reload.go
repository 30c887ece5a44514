package queue

import "github.com/outbox/outbox/poller/internal/partition"

// This file defers and reloads events. A lane, the queue of one aggregate, defers an event by
// leaving it in the database and remembering only a range of ids. The fetch loop reloads that range
// when the lane needs it.

// Defer records that an event waits in the database, so that its lane reloads it in id order. If
// the event is already in memory, it is reloaded once it is settled (its outcome is committed),
// because another delivery may have been requested in the meantime.
func (ls *Lanes) Defer(key Aggregate, id int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if r := ls.inFlight[id]; r != nil {
		r.reloadAfterSettle = true
		return
	}
	ls.deferEvent(ls.laneFor(key), id)
}

// DeferRange makes the aggregate's lane reload its events with ids from first to last, inclusive.
func (ls *Lanes) DeferRange(key Aggregate, first, last int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.deferAfter(ls.laneFor(key), first-1, last)
}

// Unload drops all queued events from memory. Their lanes reload them from the database.
func (ls *Lanes) Unload() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.unload()
}

func (ls *Lanes) unload() {
	ls.unlistPartitions(partition.All)
	for _, l := range ls.byKey {
		ls.deferTail(l, 0)
		ls.reconcile(l)
	}
}

// WaitingReloads returns the number of lanes that wait for a reload.
func (ls *Lanes) WaitingReloads() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.reloads.len()
}

// TakeReloads removes and returns the reload requests of up to n lanes.
func (ls *Lanes) TakeReloads(n int) []Reload {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	rows, _ := ls.unused()
	list := ls.reloads.take(n, rows <= 0 && ls.urgentRows() > 0)
	for i := range list {
		from, wasBlocked := ls.blocked.take(list[i].Key)
		if wasBlocked {
			list[i].From = min(list[i].From, from)
		}
	}
	return list
}

// ApplyReload applies the result of the request req. rows is in id order, and limit is the row
// limit of the query. blocked is true if an event before the requested range blocks the aggregate.
func (ls *Lanes) ApplyReload(req Reload, rows []*Row, limit int, blocked bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.laneFor(req.Key)
	defer ls.reconcile(l)
	if ls.closed {
		return
	}
	if blocked && ls.limits.BlockOnFailure {
		ls.blocked.add(req.Key, req.From)
		return // the lane reloads again when the blocking event is settled
	}

	for _, r := range rows {
		switch {
		case r.State == Continuation:
			ls.deferAfter(l, r.ID-1, req.to)
			return
		case ls.isInFlight(r.ID) && ls.limits.BlockOnFailure && (r.State == Due || r.State == Waiting):
			// The query may have stopped at this retry, so reload again once the retry is settled.
			ls.inFlight[r.ID].reloadAfterSettle = true
			return
		case ls.isInFlight(r.ID):
			continue
		case r.skipped():
			ls.skip(r)
			continue
		case r.State == Waiting && ls.limits.BlockOnFailure:
			ls.blocked.add(req.Key, r.ID)
			return // the retry blocks the remaining rows
		case r.State == Waiting:
			continue
		case r.Payload == nil: // the query reached its byte limit
			ls.deferAfter(l, r.ID-1, req.to)
			return
		}
		ls.reloads.setLive(&l.reloadState, !r.Replayed())
		ls.queueOrDefer(l, r)
		if r.State == Due && ls.limits.BlockOnFailure {
			return // the retry blocks the remaining rows until it is settled
		}
	}
	if len(rows) == limit { // the range may contain more events
		ls.deferAfter(l, rows[len(rows)-1].ID, req.to)
	}
}

func (ls *Lanes) deferEvent(l *lane, id int64) {
	l.deferred.add(id, ls.limits.deferredUpTo(id))
	ls.reconcile(l)
}

// deferAfter defers the lane's events after id, up to and including last.
func (ls *Lanes) deferAfter(l *lane, id, last int64) {
	l.deferred.addAfter(id, last)
	ls.reconcile(l)
}

// deferTail drops l.queue[i:] from memory and defers those events.
func (ls *Lanes) deferTail(l *lane, i int) {
	if i >= len(l.queue) {
		return
	}
	l.deferred.add(l.queue[i].ID, ls.limits.deferredUpTo(l.queue[len(l.queue)-1].ID))
	dropped := l.queue[i:]
	l.queue = l.queue[:i]
	ls.countQueued(-1, dropped...)
	for _, r := range dropped {
		ls.drop(r)
	}
	clear(dropped)
}

// deferLongestTail defers the second half of the longest queue.
func (ls *Lanes) deferLongestTail() {
	var longest *lane
	for _, l := range ls.byKey {
		if longest == nil || len(l.queue) > len(longest.queue) {
			longest = l
		}
	}
	ls.deferTail(longest, len(longest.queue)/2)
	ls.reconcile(longest)
}
