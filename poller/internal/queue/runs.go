package queue

import "github.com/outbox/outbox/dispatch"

// Run is a sequence of consecutive events from one lane, the queue of one aggregate. A batch
// consists of one run from each of several lanes, and occupies a single handler slot.
type Run []*Row

// Gather builds a batch of up to limit events. It starts with first, which [Lanes.Next] has
// returned, and adds ready events for which accepts returns true. Each lane gets an equal share of
// the limit, so that a busy aggregate does not delay the others.
//
// first must not be a retry. A replay gathers the lanes of replays, and a new event the others.
func (ls *Lanes) Gather(first *Row, limit int, accepts func(*Row) bool) []Run {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.gather(first, limit, limit, accepts)
}

// GatherShare is [Lanes.Gather] for a call that handles its events one after another. It leaves an
// equal share of the ready lanes to each free slot, so that batching never lowers the concurrency.
func (ls *Lanes) GatherShare(first *Row, limit int, accepts func(*Row) bool) []Run {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	list := ls.listFor(first)
	share := 1 + list.len()/(1+ls.slotsFor(list))
	return ls.gather(first, limit, min(limit, share), accepts)
}

func (ls *Lanes) gather(first *Row, limit, maxLanes int, accepts func(*Row) bool) []Run {
	fits := func(r *Row) bool { return accepts(r) && !ls.suspects.contains(r) }
	heads := []*Row{first}
	for len(heads) < maxLanes {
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
	list := ls.listFor(first)
	for !ls.stopped() && !list.empty() {
		l := list.pop()
		l.ready = false
		r := l.queue[0]
		if ls.listFor(r) != list { // the head has changed since the lane was listed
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
// not attempted, and return to the lane. report is called only for that failure.
func (run Run) End(outcomes []dispatch.Outcome, report func(stored dispatch.Outcome)) (wakeLoop bool) {
	for i, r := range run {
		if i == len(run)-1 || outcomes[i].Kind != dispatch.Delivered {
			if outcomes[i].OfBatch {
				r.lanes.addSuspects(run[i:])
			}
			run.Keep(i + 1)
			return r.lanes.End(Outcome{Row: r, Result: &outcomes[i]}, report)
		}
		r.lanes.endWithinRun(r, &outcomes[i])
	}
	return false
}

// Split requeues the runs of a batch as if they had not been attempted. Each of their events is
// then delivered alone. If running is not nil, that aggregate's handler has yet to return. Its run
// then takes over the batch's slot, and is returned for a later Split.
func (ls *Lanes) Split(runs []Run, running *Aggregate) (rest []Run) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	slotsBefore := ls.running
	for _, run := range runs {
		head := run[0]
		if running != nil && head.Aggregate == *running {
			rest = append(rest, run)
			continue
		}
		ls.flow.Ended(head.lane.call, head.flowEvent(), &dispatch.Outcome{Kind: dispatch.Untouched}, ls.nowIfNeeded())
		ls.suspects.add(run)
		ls.freeSlot(head)
		ls.requeue(run...)
	}
	if len(rest) > 0 && ls.running < slotsBefore {
		rest[0][0].lane.joined = false
		ls.joined--
		ls.takeSlot(rest[0][0].lane)
	}
	return rest
}

// addSuspects records that run was part of a batch that failed as a whole. It locks ls.mu.
func (ls *Lanes) addSuspects(run Run) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.suspects.add(run)
}

// endWithinRun submits a success for r, which is not the last event of its run, so the lane stays
// in the running state. endWithinRun locks ls.mu.
func (ls *Lanes) endWithinRun(r *Row, result *dispatch.Outcome) {
	if !result.Receipt {
		result = Delivered // The shared result does not keep the batch's outcomes in memory.
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.flow.Ended(r.lane.call, r.flowEvent(), Delivered, ls.nowIfNeeded())
	ls.submit(Outcome{Row: r, Result: result})
}

// Keep keeps the first n events of the run, and returns the others to the front of their lane. They
// are dropped instead if the worker has lost their partition. n must be at least 1.
func (run Run) Keep(n int) {
	if n >= len(run) {
		return
	}
	ls := run[0].lanes
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.requeue(run[n:]...)
}
