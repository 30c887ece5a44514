package queue

// A batch has one handler slot, and a run of consecutive events from each of several lanes.

// Join hands out the head of a ready lane for a handler that is at work on first already, if it
// fits. It takes no slot.
func (ls *Lanes) Join(first *Row, fits func(*Row) bool) *Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for !ls.paused && !ls.fresh.empty() {
		l := ls.fresh.pop()
		l.ready = false
		if r := l.queue[0]; ls.listFor(r) == &ls.fresh {
			if !fits(r) || !ls.flow.Join(ls.now()) {
				ls.arrange(l)
				return nil
			}
			l.joined, l.call = true, first.lane.call
			ls.start(l)
			return r
		}
		ls.arrange(l)
	}
	return nil
}

// Extend hands out up to so many events of a lane together: one that has been handed out, and those
// that follow it and fit.
func (ls *Lanes) Extend(first *Row, most int, fits func(*Row) bool) []*Row {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l, n := first.lane, 0
	for n < len(l.queue) && n < most-1 && fits(l.queue[n]) && ls.flow.Join(ls.now()) {
		n++
	}
	run := append([]*Row{first}, l.queue[:n]...)
	ls.count(-1, l.queue[:n]...)
	clear(l.queue[:n])
	l.queue = l.queue[n:]
	ls.arrange(l)
	return run
}

// EndEarly gives the success of an event to the settler while its handler is at work on later ones
// of the lane.
func (ls *Lanes) EndEarly(o Outcome) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.flow.Ended(o.Row.lane.call, o.Row.facts(), o.Result, ls.now())
	ls.toSettler(o)
}

// Shorten takes back the events of a run from an index on, which nobody has handled: they are the
// first of their lane again.
func (ls *Lanes) Shorten(run []*Row, from int) {
	if from >= len(run) {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := run[0].lane
	if !ls.mine.Has(l.partition) {
		for _, r := range run[from:] {
			ls.drop(r)
		}
		return
	}
	ls.putBack(l, run[from:]...)
}
