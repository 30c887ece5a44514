package chaos

import (
	"maps"
	"slices"
	"time"
)

// sessionLossGrace is how long a worker may still start handlers after it has lost its session. The
// worker guarantees 5 s. The remainder allows for slow requests on a busy machine.
const sessionLossGrace = 15 * time.Second

// lane checks the order of one subscriber's calls within one aggregate. A step back is an accepted
// call whose event is not later than that of the previous accepted call. The rules are:
//
//  1. No call begins before all earlier events have been accepted or refused, or are ahead of it
//     in its batch. No fault excuses a violation.
//  2. A step back needs a cause: a replay, or a fault that hit the event before it was marked. Each
//     cause counts once. A worker that has lost a transactional handler's connection also calls
//     the handler again at once, and a successor may then have to repeat that call. A shared
//     transaction needs no cause to roll back, so only its effects are checked for repeats.
//  3. After a step back all later events are redelivered, so the subscriber ends on the last one.
//  4. Calls do not overlap, except within a batch.
//
// A worker that has lost its session briefly runs concurrently with its successor. Rules 3 and 4 do
// not apply to the events that it had in flight.
//
// An event that an old release may have skipped can come after later events of other types. So rule
// 1 lets those pass it, and rules 2 and 3 apply to each [strand] separately.
type lane struct {
	*checker
	events  []int
	calls   []Call
	outcome map[int]Answer  // Accepted or Refused
	last    map[strand]Call // the latest accepted call
	faults  map[repetition]bool
	replays map[rewind]bool
}

// repetition is a step back to an event that a fault has caused.
type repetition struct {
	fault, event int
	strand       strand
	inPlace      bool // the same worker has repeated a transactional call
}

// rewind is a step back that a replay has caused.
type rewind struct {
	replay int
	strand strand
}

// checkOrder reports the first violation in an aggregate. Later ones mostly follow from it.
func (c *checker) checkOrder(events []int, calls []Call, finished bool) {
	l := lane{
		checker: c,
		events:  events,
		calls:   calls,
		outcome: make(map[int]Answer),
		last:    make(map[strand]Call),
		faults:  make(map[repetition]bool),
		replays: make(map[rewind]bool),
	}
	before := len(c.found)
	for i, call := range calls {
		l.checkTurn(call, calls[:i])
		if call.Answer == Accepted {
			for _, s := range c.strands(c.Events[call.Event]) {
				l.checkStep(s, call)
				l.last[s] = call
			}
		}
		if len(c.found) > before {
			c.found = c.found[:before+1]
			return
		}
		if call.Answer == Accepted || call.Answer == Refused {
			l.outcome[call.Event] = call.Answer
		}
	}
	if finished && !l.Sharing { // Its later calls may have been rolled back before it was removed.
		l.checkEnd()
	}
}

// checkStep checks rules 2 and 3 for an accepted call.
func (l *lane) checkStep(s strand, call Call) {
	last, begun := l.last[s]
	if !begun {
		return
	}
	if call.Event <= last.Event {
		l.checkStepBack(s, last, call)
		return
	}
	n := l.leftOut(s, last, call)
	if n != NoEvent {
		l.report(Disorder, call.Event, "followed a repeat of "+l.name(last.Event)+" without "+l.name(n))
	}
}

// checkEnd checks rule 3 for the last call of each strand.
func (l *lane) checkEnd() {
	end := Call{Span: Span{Never, Never}, Event: len(l.Events)}
	for _, s := range slices.Sorted(maps.Keys(l.last)) {
		last := l.last[s]
		n := l.leftOut(s, last, end)
		if n != NoEvent {
			l.report(Disorder, last.Event, "came last, after the later "+l.name(n))
			return
		}
	}
}

// checkTurn checks rules 1 and 4.
func (l *lane) checkTurn(call Call, earlier []Call) {
	for _, n := range l.events {
		if l.skippable(l.Events[n]) && l.Events[n].Type != l.Events[call.Event].Type {
			continue
		}
		inBatch := func(c Call) bool { return c.Event == n && c.Request == call.Request && c.Answer == Unanswered }
		if n < call.Event && l.outcome[n] == "" && l.due(l.Events[n]) && !l.dropped(l.Events[n]) && !slices.ContainsFunc(earlier, inBatch) {
			l.report(Disorder, call.Event, "came while the subscriber lacked "+l.name(n))
		}
	}
	for _, other := range earlier {
		if other.To > call.From && other.Request != call.Request && !l.contested(other.Event, call.From) && !l.contested(call.Event, call.From) {
			l.report(Overlap, call.Event, "began during a call with "+l.name(other.Event))
		}
	}
}

// checkStepBack checks rule 2.
func (l *lane) checkStepBack(s strand, last, call Call) {
	if l.Sharing && l.outcome[call.Event] != "" {
		return
	}
	for i, f := range l.Faults {
		cause := repetition{i, call.Event, s, l.Transactional && call.Worker == last.Worker && call.Event == last.Event}
		cause.inPlace = cause.inPlace && !l.faults[cause]
		if !l.faults[cause] && l.hitInFlight(f, call.Event, call.From) {
			l.faults[cause] = true
			return
		}
	}
	for i, r := range l.Replays {
		cause := rewind{i, s}
		if !l.replays[cause] && r.From < call.From && slices.Contains(r.Events, call.Event) {
			l.replays[cause] = true
			return
		}
	}
	if l.outcome[call.Event] == "" {
		l.report(Disorder, call.Event, "came after the later "+l.name(last.Event))
	} else {
		l.report(Repeat, call.Event, "came again, and no fault or replay explains that")
	}
}

// leftOut returns an event of strand s that rule 3 requires to be redelivered between the calls
// last and next, or NoEvent if there is none.
func (l *lane) leftOut(s strand, last, next Call) int {
	for _, n := range l.events {
		e := l.Events[n]
		gone := e.Archived.overlaps(Span{0, last.From}) || l.archivedUnprotected(e)
		if last.Event < n && n < next.Event && l.outcome[n] == Accepted && !l.dropped(e) && !gone &&
			slices.Contains(l.strands(e), s) && !l.contested(last.Event, next.From) && !l.contested(n, next.From) {
			return n
		}
	}
	return NoEvent
}

// hitInFlight reports whether f hit a worker that was delivering the event and had not yet marked
// it. It ignores faults and calls that began after until.
func (l *lane) hitInFlight(f Fault, event int, until time.Duration) bool {
	if until < f.From || l.Events[event].From > f.To || l.doneBefore(f, event) {
		return false
	}
	return slices.ContainsFunc(l.calls, func(c Call) bool {
		return c.Event == event && (f.Worker == "" || f.Worker == c.Worker) && c.From <= until && c.Marked > f.From && c.From-sessionLossGrace < f.To
	})
}

// doneBefore reports whether an event was marked when a fault began, and no replay had asked for it
// again.
func (l *lane) doneBefore(f Fault, event int) bool {
	for _, c := range slices.Backward(l.calls) {
		if c.Event == event && c.From < f.From {
			return c.Marked < f.From && !slices.ContainsFunc(l.Replays, func(r Replay) bool { return r.overlaps(Span{c.From, f.To}) })
		}
	}
	return false
}

// contested reports whether, by the time until, a worker that lost its session had the event in
// flight. Its successor may then deliver the event concurrently.
func (l *lane) contested(event int, until time.Duration) bool {
	return slices.ContainsFunc(l.Faults, func(f Fault) bool { return f.Kind != Kill && l.hitInFlight(f, event, until) })
}
