package deploys

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// withdrawal replaces the debt of a delivery that an operator has withdrawn.
type withdrawal struct {
	duty      duty // of the debt
	first     bool // of the debt
	discarded bool
	callers   set[*replica] // the frozen replicas, which may still book it
}

// repeat is a delivery that a replay or resend has requested.
type repeat struct {
	duty  duty
	times int // how many bookings it allows
}

// blur accepts both outcomes for e, because the rules leave open whether it is withdrawn. Each
// subscriber may still book it only once.
func (m *model) blur(e *event) {
	e.blurred = true
	e.orphaned = false
	for _, s := range m.subscribers {
		delete(s.withdrawn, e)
		s.excuse(func(other *event) bool { return other == e })
	}
}

// request follows a replay or resend by filter. busy says whether calls of s may be running.
func (s *subscriber) request(e *event, busy bool) {
	e.stranded = e.stranded || !s.runs(e.eventType)
	switch {
	case s.withdrawn[e] != nil, s.barred[e], s.debts[e].duty == must && !busy:
	case s.handled[e] && s.running && !e.unrecorded && !e.blurred:
		s.repeats[e] = s.repeats[e].plusOne(must)
	default:
		s.allowRepeat(e)
	}
}

func (s *subscriber) allowRepeat(e *event) { s.repeats[e] = s.repeats[e].plusOne(may) }

func (r repeat) plusOne(d duty) repeat { return repeat{d, r.times + 1} }

// endRepeat follows the end of a replay or resend.
func (s *subscriber) endRepeat(e *event, busy bool) {
	if r := s.repeats[e]; busy && r.times > 0 {
		s.repeats[e] = repeat{may, r.times}
	} else {
		delete(s.repeats, e)
	}
}

// bookAfterAction judges and records a booking that depends on an operator's action. It reports
// false if the rules for first deliveries decide.
func (m *model) bookAfterAction(s *subscriber, e *event, by *replica) (bool, error) {
	w := s.withdrawn[e]
	switch r := s.repeats[e]; {
	case e.orphaned, w != nil && !w.callers[by]:
		return true, fmt.Errorf("%w: %s by %s", errWithdrawn, e, s.name)
	case w != nil:
		m.blur(e)
	case !s.handled[e] && (s.debts[e].duty != mustNot || e.blurred):
		return false, nil
	case r.times > 1:
		s.repeats[e] = repeat{may, r.times - 1}
	case r.times == 1:
		delete(s.repeats, e)
	default:
		return false, nil
	}
	if s.halted && w == nil {
		return true, fmt.Errorf("%w: %s by %s", errPaused, e, s.name)
	}
	s.noteBooking(e)
	return true, nil
}

// inherit lets the withdrawals and repeats of e follow a rename or move. Call it before the debts
// are combined. A withdrawal that meets another kind of delivery has no defined result.
func (m *model) inherit(e *event, heir *subscriber, givers ...*subscriber) {
	for _, giver := range givers {
		e.merged = e.merged || heir.handled[e] || giver.handled[e]
		if r := giver.repeats[e]; r.times > 0 {
			heir.repeats[e] = repeat{r.duty, r.times + heir.repeats[e].times}
		}
		heir.barred[e] = heir.barred[e] || giver.barred[e]
		w := giver.withdrawn[e]
		if w != nil && heir.withdrawn[e] == nil {
			heir.withdrawn[e] = new(*w)
		}
	}
	if heir.barred[e] && slices.ContainsFunc(append(givers, heir), func(s *subscriber) bool { return s.debts[e].duty != mustNot }) {
		heir.barred[e] = false
		m.blur(e)
	}
	w := heir.withdrawn[e]
	differs := func(s *subscriber) bool {
		other := s.withdrawn[e]
		return s.handled[e] || s.debts[e].duty != mustNot || s.repeats[e].times > 0 ||
			other != nil && (other.discarded != w.discarded || !maps.Equal(other.callers, w.callers))
	}
	if w != nil && (differs(heir) || slices.ContainsFunc(givers, differs)) {
		m.blur(e)
	}
}

// admit notes that s gains t in r without a move. A withdrawal may bind s too, if its own
// subscriber no longer has the type.
func (m *model) admit(s *subscriber, t eventType, r release) {
	for _, e := range m.eventsOf(t) {
		hasLeft := func(o *subscriber) bool { return o.withdrawn[e] != nil && (!o.types[t] || !r[o.name].wants(t)) }
		if (s.withdrawn[e] == nil || !s.registered) && slices.ContainsFunc(m.all(), hasLeft) {
			m.blur(e)
		}
	}
}

// redirectReplays notes that some subscribers have gained or lost t. An unfinished replay goes on
// through its aggregates with the new types, so it may skip the events of t or include them.
func (m *model) redirectReplays(t eventType, changed []side) {
	if !slices.ContainsFunc(m.all(), func(s *subscriber) bool { return len(s.repeats) > 0 }) {
		return
	}
	for _, s := range changed {
		heir := m.subscribers[cmp.Or(s.nextName, s.name)]
		for _, e := range m.eventsOf(t) {
			if heir != nil && heir.withdrawn[e] == nil {
				heir.allowRepeat(e)
			}
		}
	}
}

// isTouched reports whether an operator's action may keep e outstanding for s.
func (s *subscriber) isTouched(e *event) bool {
	w := s.withdrawn[e]
	return e.blurred || e.orphaned || s.repeats[e].times > 0 || w != nil && !w.discarded
}
