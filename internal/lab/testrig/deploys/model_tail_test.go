package deploys

import (
	"maps"
	"slices"
)

// later returns the events that follow e in its aggregate, that s has had the types of since its
// first start, and that it has not handled. It leaves out those that an operator has acted on.
func (m *model) later(s *subscriber, e *event) []*event {
	return slices.DeleteFunc(slices.Clone(m.events), func(l *event) bool {
		follows := l.aggregate == e.aggregate && l.id > e.id && s.tail[e.eventType] && s.tail[l.eventType]
		return !follows || s.handled[l] || s.withdrawn[l] != nil || l.reordered || l.blurred || l.orphaned
	})
}

// followTail follows a takeover. A new subscriber must get the events that nobody else wants, so it
// may get the later ones too, although they are published.
func (m *model) followTail(s *subscriber) {
	maps.DeleteFunc(s.tail, func(t eventType, _ bool) bool { return !s.types[t] })
	for _, e := range m.events {
		if s.registered || s.debts[e].duty == mustNot || e.booked && !e.stranded {
			continue
		}
		for _, l := range m.later(s, e) {
			if s.debts[l].duty == mustNot {
				s.debts[l] = debt{duty: may}
			}
		}
	}
}

// requireTail follows the booking of e: a new subscriber never gets an event without the later ones
// of its aggregate, unless an operator has sent it.
func (m *model) requireTail(s *subscriber, e *event) {
	if s.repeats[e].times > 0 || e.reordered || e.blurred {
		return
	}
	for _, l := range m.later(s, e) {
		isOvertaker := slices.Index(m.events, l) < slices.Index(m.events, e) // The two have no order.
		if s.debts[l].duty != must && !isOvertaker {
			s.debts[l] = debt{duty: must}
		}
	}
}
