package queue

import "github.com/outbox/outbox/dispatch"

// Run is some consecutive events of one lane that a handler has taken. A batch has one handler
// slot, and a run from each of several lanes.
type Run []*Row

// Gather makes a batch of an event that [Lanes.Next] has handed out, and of others that fit. Each
// lane gives at most the same number, so that a busy one holds up no other.
func (ls *Lanes) Gather(first *Row, most int, takes func(*Row) bool) []Run {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	fits := func(r *Row) bool { return takes(r) && !ls.suspects.has(r) }
	heads := []*Row{first}
	for len(heads) < most {
		r := ls.join(first, fits)
		if r == nil {
			break
		}
		heads = append(heads, r)
	}
	runs := make([]Run, len(heads))
	for i := range heads {
		runs[i] = ls.extend(heads[i:i+1:i+1], most/len(heads), fits)
	}
	return runs
}

// join hands out the head of a ready lane for a handler that is at work on first already, if it
// fits. It takes no slot.
func (ls *Lanes) join(first *Row, fits func(*Row) bool) *Row {
	for !ls.stopped() && !ls.fresh.empty() {
		l := ls.fresh.pop()
		l.ready = false
		if r := l.queue[0]; ls.listFor(r) == &ls.fresh {
			if !fits(r) || !ls.flow.Join(ls.now()) {
				ls.arrange(l)
				return nil
			}
			l.joined = true
			l.call = first.lane.call
			ls.start(l)
			return r
		}
		ls.arrange(l)
	}
	return nil
}

// extend adds the events to a run of one that follow it and fit, up to most in all.
func (ls *Lanes) extend(run Run, most int, fits func(*Row) bool) Run {
	l := run[0].lane
	n := 0
	for n < len(l.queue) && n < most-1 && fits(l.queue[n]) && ls.flow.Join(ls.now()) {
		n++
	}
	run = append(run, l.queue[:n]...)
	ls.count(-1, l.queue[:n]...)
	clear(l.queue[:n])
	l.queue = l.queue[n:]
	ls.arrange(l)
	return run
}

// End takes in the outcomes of a run, like [Lanes.End]. The events after the first failure were not
// tried, and go back to the lane.
func (run Run) End(outcomes []dispatch.Outcome) (reload bool) { return run.EndAndReport(outcomes, nil) }

// EndAndReport is [Run.End] with the report of [Lanes.EndAndReport], for the first failure.
func (run Run) EndAndReport(outcomes []dispatch.Outcome, report func(stored dispatch.Outcome)) (reload bool) {
	for i, r := range run {
		if i == len(run)-1 || outcomes[i].Kind != dispatch.Delivered {
			if outcomes[i].OfBatch {
				r.in.suspect(run[i:])
			}
			run.Keep(i + 1)
			return r.in.EndAndReport(Outcome{Row: r, Result: &outcomes[i]}, report)
		}
		r.in.endEarly(r)
	}
	return false
}

func (ls *Lanes) suspect(run Run) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.suspects.add(run)
}

// endEarly gives a success to the settler, and leaves the lane to the rest of the run.
func (ls *Lanes) endEarly(r *Row) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.flow.Ended(r.lane.call, r.facts(), Delivered, ls.now())
	ls.submit(Outcome{Row: r, Result: Delivered})
}

// Keep returns all but the first n events to the head of their lane; n is at least 1.
func (run Run) Keep(n int) {
	if n >= len(run) {
		return
	}
	ls := run[0].in
	l := run[0].lane
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.mine.Has(l.partition) {
		ls.putBack(l, run[n:]...)
		return
	}
	for _, r := range run[n:] {
		ls.drop(r)
	}
}
