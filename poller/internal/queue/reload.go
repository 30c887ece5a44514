package queue

import "github.com/outbox/outbox/poller/internal/partition"

// How lanes leave events in the database, and get them back.

// Pass remembers that an event was left in the database, so that its lane reloads it in its turn.
// An event in flight is reloaded once it is settled: somebody may have asked for it again.
func (ls *Lanes) Pass(key Aggregate, id int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if r := ls.inFlight[id]; r != nil {
		r.again = true
		return
	}
	ls.passOver(ls.lane(key), id)
}

// PassRange is pass for all events of an aggregate between two ids.
func (ls *Lanes) PassRange(key Aggregate, first, last int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.passOverAfter(ls.lane(key), first-1, last)
}

// Unload leaves all queued events to the database, from where their lanes reload them.
func (ls *Lanes) Unload() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.unload()
}

func (ls *Lanes) unload() {
	ls.fresh.remove(partition.All)
	ls.retries.remove(partition.All)
	for _, l := range ls.byKey {
		ls.dropFrom(l, 0)
		ls.arrange(l)
	}
}

// WaitingReloads returns how many lanes want to be reloaded.
func (ls *Lanes) WaitingReloads() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return len(ls.reloads)
}

// Reloadable returns up to n lanes that have run empty and have left events in the database.
func (ls *Lanes) Reloadable(n int) []Reload {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	list := ls.reloads.take(n)
	for i := range list {
		if from, was := ls.blocked.take(list[i].Key); was {
			list[i].From = min(list[i].From, from)
		}
	}
	return list
}

// Reloaded takes in the rows of one reload, in id order, of at most limit; blocked says that an
// event before them holds the aggregate back.
func (ls *Lanes) Reloaded(req Reload, rows []*Row, limit int, blocked bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.lane(req.Key)
	defer ls.arrange(l)
	if ls.closed {
		return
	}
	if blocked && ls.limits.HoldBack {
		ls.blocked.add(req.Key, req.From)
		return // settling the event that blocks reloads what follows it
	}
	for _, r := range rows {
		switch {
		case r.State == Further:
			ls.passOverAfter(l, r.ID-1, req.to)
			return
		case ls.flies(r.ID) && ls.limits.HoldBack && (r.State == Due || r.State == Waiting):
			ls.inFlight[r.ID].again = true // the rows may end here, so the lane reloads once it is settled
			return
		case ls.flies(r.ID) || r.State == Dead:
			continue
		case r.skipped():
			ls.skip(r)
			continue
		case r.State == Waiting && ls.limits.HoldBack:
			ls.blocked.add(req.Key, r.ID)
			return // it blocks the rest
		case r.State == Waiting:
			continue
		case r.Payload == nil:
			ls.passOverAfter(l, r.ID-1, req.to)
			return
		}
		ls.put(l, r)
		if r.State == Due && ls.limits.HoldBack {
			return // it blocks the rest until it is settled
		}
	}
	if len(rows) == limit {
		ls.passOverAfter(l, rows[len(rows)-1].ID, req.to)
	}
}

func (ls *Lanes) passOver(l *lane, id int64) {
	l.more.add(id, ls.limits.upTo(id))
	ls.arrange(l)
}

// passOverAfter passes over what follows an id, up to another.
func (ls *Lanes) passOverAfter(l *lane, id, last int64) {
	l.more.addAfter(id, last)
	ls.arrange(l)
}

// dropFrom gives up the queue from index i on: it is passed over.
func (ls *Lanes) dropFrom(l *lane, i int) {
	if i >= len(l.queue) {
		return
	}
	l.more.add(l.queue[i].ID, ls.limits.upTo(l.queue[len(l.queue)-1].ID))
	dropped := l.queue[i:]
	l.queue = l.queue[:i]
	ls.count(-1, dropped...)
	for _, r := range dropped {
		ls.drop(r)
	}
	clear(dropped)
}

// dropLongestTail halves the longest queue.
func (ls *Lanes) dropLongestTail() {
	var longest *lane
	for _, l := range ls.byKey {
		if longest == nil || len(l.queue) > len(longest.queue) {
			longest = l
		}
	}
	ls.dropFrom(longest, len(longest.queue)/2)
	ls.arrange(longest)
}
