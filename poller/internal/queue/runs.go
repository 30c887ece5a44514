package queue

import "github.com/outbox/outbox/dispatch"

// Run is a sequence of consecutive events from one lane, the queue of one aggregate. A batch
// consists of one run from each of several lanes, and occupies a single handler slot.
type Run []*Row

// Gather builds a batch of up to limit events. It starts with first, which [Lanes.Next] has
// returned, and adds ready events for which accepts returns true. Each lane gets an equal share of
// the limit, so that a busy aggregate does not delay the others.
func (ls *Lanes) Gather(first *Row, limit int, accepts func(*Row) bool) []Run {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	fits := func(r *Row) bool { return accepts(r) && !ls.suspects.contains(r) }
	heads := []*Row{first}
	for len(heads) < limit {
		r := ls.join(first, fits)
		if r == nil {
			break
		}
		heads = append(heads, r)
	}

	perLane := limit / len(heads)
	runs := make([]Run, len(heads))
	for i := range heads {
		// The capacity of 1 keeps extend from overwriting the next head.
		runs[i] = ls.extend(heads[i:i+1:i+1], perLane, fits)
	}
	return runs
}

// join starts the head of the next ready lane as part of first's batch, without using a slot. It
// returns nil if no lane is ready, the head does not fit, or flow control rejects it.
func (ls *Lanes) join(first *Row, fits func(*Row) bool) *Row {
	for !ls.stopped() && !ls.fresh.empty() {
		l := ls.fresh.pop()
		l.ready = false
		r := l.queue[0]
		if ls.listFor(r) != &ls.fresh { // a retry has become the head since the lane was listed
			ls.reconcile(l)
			continue
		}
		if !fits(r) {
			ls.reconcile(l)
			return nil
		}
		allowed := ls.flow.TryJoin(ls.nowIfNeeded())
		if !allowed {
			ls.reconcile(l)
			return nil
		}

		l.joined = true
		l.call = first.lane.call
		ls.start(l)
		return r
	}
	return nil
}

// extend grows a run of one event to at most limit events from the same lane. It stops at the first
// event that does not fit or that flow control rejects.
func (ls *Lanes) extend(run Run, limit int, fits func(*Row) bool) Run {
	l := run[0].lane
	n := 0
	for n < len(l.queue) && n < limit-1 && fits(l.queue[n]) {
		allowed := ls.flow.TryJoin(ls.nowIfNeeded())
		if !allowed {
			break
		}
		n++
	}
	run = append(run, l.queue[:n]...)
	ls.countQueued(-1, l.queue[:n]...)
	clear(l.queue[:n])
	l.queue = l.queue[n:]
	ls.reconcile(l)
	return run
}

// End records the outcomes of a run, like [Lanes.End]. The events after the first failure count as
// not attempted, and return to the lane.
func (run Run) End(outcomes []dispatch.Outcome) (wakeLoop bool) {
	return run.EndAndReport(outcomes, nil)
}

// EndAndReport is like [Run.End], and calls report for the first failure: see [Lanes.EndAndReport].
func (run Run) EndAndReport(outcomes []dispatch.Outcome, report func(stored dispatch.Outcome)) (wakeLoop bool) {
	for i, r := range run {
		if i == len(run)-1 || outcomes[i].Kind != dispatch.Delivered {
			if outcomes[i].OfBatch {
				r.lanes.addSuspects(run[i:])
			}
			run.Keep(i + 1)
			return r.lanes.EndAndReport(Outcome{Row: r, Result: &outcomes[i]}, report)
		}
		r.lanes.endWithinRun(r)
	}
	return false
}

// addSuspects records that run was part of a batch that failed as a whole. It locks ls.mu.
func (ls *Lanes) addSuspects(run Run) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.suspects.add(run)
}

// endWithinRun submits a success for r, which is not the last event of its run, so the lane stays
// in the running state. endWithinRun locks ls.mu.
func (ls *Lanes) endWithinRun(r *Row) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.flow.Ended(r.lane.call, r.flowEvent(), Delivered, ls.nowIfNeeded())
	ls.submit(Outcome{Row: r, Result: Delivered})
}

// Keep keeps the first n events of the run, and returns the others to the front of their lane. They
// are dropped instead if the worker has lost their partition. n must be at least 1.
func (run Run) Keep(n int) {
	if n >= len(run) {
		return
	}
	ls := run[0].lanes
	l := run[0].lane
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.partitions.Has(l.partition) {
		ls.putBack(l, run[n:]...)
		return
	}
	for _, r := range run[n:] {
		ls.drop(r)
	}
}
