package queue

// This file keeps retries and new events from waiting for a large replay.

const (
	// maxAwaiting limits the aggregates that wait for [Lanes.HurryBlocked]. The oldest are left to
	// the replay's own order.
	maxAwaiting = 10_000
	// maxHurried is the number of waiting urgent lanes at which [Lanes.HurryBlocked] pauses. It is
	// small, because a retry that becomes due competes with those lanes.
	maxHurried = 8
)

// Hurry makes the aggregate's lane urgent, if it has one: a retry or a new event waits for it.
// Urgent lanes have their own turn for reloads, and their replays precede those of other lanes.
func (ls *Lanes) Hurry(key Aggregate) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := ls.byKey[key]; l != nil {
		ls.hurry(l)
	}
}

func (ls *Lanes) hurry(l *lane) {
	if l.urgent {
		return
	}
	ls.reloads.set(&l.reloadState, false)
	if l.ready && l.queue[0].Replayed() {
		ls.unlist(l)
	}
	l.urgent = true
	ls.reconcile(l)
}

// awaiting is a FIFO set of the aggregates whose new events were found blocked.
type awaiting struct {
	order  []Aggregate
	listed map[Aggregate]bool
}

func (a *awaiting) push(key Aggregate) {
	if a.listed[key] {
		return
	}
	if len(a.order) == maxAwaiting {
		a.pop()
	}
	a.order = append(a.order, key)
	a.listed[key] = true
}

func (a *awaiting) pop() Aggregate {
	key := a.order[0]
	a.order = a.order[1:]
	delete(a.listed, key)
	return key
}

// HurryBlocked requests urgent reloads for some of the aggregates whose new events were found
// blocked. Such a reload shows which event blocks them. It does nothing unless replays wait for a
// handler, because the aggregates otherwise get their turn soon enough.
func (ls *Lanes) HurryBlocked() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for len(ls.blocked.awaiting.order) > 0 && ls.replaysWait() && len(ls.reloads.urgent) < maxHurried {
		key := ls.blocked.awaiting.pop()
		if from, blocked := ls.blocked.from[key]; blocked {
			l := ls.laneFor(key)
			ls.deferEvent(l, from)
			ls.hurry(l)
		}
	}
}

// MayOvertakeReplays reports whether replays wait for a handler, while fewer than limit urgent
// lanes wait for a reload.
func (ls *Lanes) MayOvertakeReplays(limit int) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.replaysWait() && len(ls.reloads.urgent) < limit
}

func (ls *Lanes) replaysWait() bool {
	return !ls.replays.empty() && !ls.paused && !ls.flow.MayBePartialOutage()
}

// urgentRows returns the rows by which urgent lanes may exceed [Limits.Rows], which replays fill.
func (ls *Lanes) urgentRows() int {
	if len(ls.reloads.urgent) == 0 || !ls.replaysWait() {
		return 0
	}
	return ls.limits.Rows / 8
}
