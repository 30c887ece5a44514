package deploys

import (
	"maps"
	"slices"
)

// announce records that a replica of r is about to start.
func (m *model) announce(r release) {
	for name := range r {
		if m.closedBefore[name] != nil {
			continue
		}
		m.closedBefore[name] = set[*event]{}
		for _, e := range m.events {
			m.closedBefore[name][e] = e.closed
		}
	}
}

// standBy lets the types that r adds wait for r. The duty is must once the standby is ready, and
// may if the standby has yet to notice a takeover.
func (m *model) standBy(r release, d duty) {
	for _, t := range eventTypes {
		for _, s := range m.adders(r, t) {
			hasType := func(o *subscriber) bool { return o.types[t] && !o.running }
			if s.types[t] || slices.ContainsFunc(m.formerSelves(r, s.name), hasType) { // The events wait for a missing subscriber.
				continue
			}
			m.offerEarlier(s, t)
			s.hadStandby = true
			s.waits[t] = debt{duty: max(d, s.waits[t].duty), backlog: s.waits[t].backlog}
		}
		for _, c := range m.handovers(r, t) {
			// A period cannot store "all types but Order*, and OrderA", so all types may wait.
			addsPart := slices.Contains(slices.Concat(m.adders(r, "OrderA"), m.adders(r, "OrderB")), c.taker.subscriber)
			if addsPart && r[c.taker.nextName].names("*") && matches("Order*", t) && c.taker.waits[t].duty == mustNot {
				m.offerEarlier(c.taker.subscriber, t)
				c.taker.waits[t] = debt{duty: may}
			}
		}
	}
}

// takeOver makes r the working release. queued names the subscribers that have owed rows. The model
// cannot know that for events that a subscriber only may handle, and compareStatus checks them.
func (m *model) takeOver(r release, queued []string) {
	changed := map[eventType][]side{}
	for _, t := range eventTypes {
		losers, gainers := m.sides(r, t)
		changed[t] = slices.Concat(losers, gainers)
		if len(losers) > 0 {
			m.strand(t)
		}
	}
	for _, name := range r.names() {
		s := m.subscriber(name)
		for _, former := range m.formerSelves(r, name) {
			bothRan := former.running && s.running
			m.merge(former, s)
			for _, t := range eventTypes {
				if bothRan && former.runs(t) {
					s.continueWork(t, set[string]{former.name: true})
				}
			}
			s.aliases[former.name] = true
		}
		for _, former := range r[name].formerNames {
			if awaited := m.subscribers[former]; awaited != nil && awaited.hadStandby && !r.has(former) {
				m.merge(awaited, s) // Only a standby has had it, or the loop above would have merged it.
			}
			s.aliases[former] = true
			m.replaceName(former, name)
		}
	}
	for _, t := range eventTypes {
		m.reassign(r, t)
		m.redirectReplays(t, changed[t])
	}
	for _, s := range m.all() {
		s.widenWaits()
		m.followTail(s)
		removed := s.running && !r.has(s.name)
		if removed {
			s.goMissing()
			s.keepPatterns(m.release[s.name])
		}
		s.running = r.has(s.name)
		switch {
		case s.running:
			s.registered = true
			clear(s.leftover)
		case removed && s.isEmpty(slices.Contains(queued, s.name), m.events):
			s.unregister()
		}
		s.halted = s.paused && (s.halted || !r.subscribesLike(m.release))
	}
	m.release = r
	m.releaseDropped()
	m.separateWork()
}

// widenWaits lets all of Order* wait if s waits for "all types but Order*, and OrderA", which a
// period cannot store: see periods.Set. Other stands for "*", and OrderZ for "Order*".
func (s *subscriber) widenWaits() {
	waits := func(t eventType) bool { return s.waits[t].duty != mustNot }
	excludesOrders := waits("Other") && !waits("OrderZ") && !s.types["OrderZ"]
	if !excludesOrders || !waits("OrderA") && !waits("OrderB") {
		return
	}
	for _, t := range eventTypes {
		if matches("Order*", t) && !s.types[t] && !waits(t) {
			s.waits[t] = debt{duty: may}
		}
	}
}

// goMissing removes s from the program. Its events can now become nobody's dead letters.
func (s *subscriber) goMissing() {
	for e, d := range s.debts {
		d.backlog = d.backlog && !s.types[e.eventType]
		s.debts[e] = d
	}
}

// keepPatterns notes the types that a removed giver cannot shed, because they share a pattern with
// a type that has not moved.
func (s *subscriber) keepPatterns(last subscription) {
	for _, pattern := range last.patterns {
		isKept := slices.ContainsFunc(eventTypes, func(t eventType) bool { return matches(pattern, t) && s.types[t] })
		for _, t := range eventTypes {
			if isKept && matches(pattern, t) && !s.types[t] {
				s.leftover[t] = true
			}
		}
	}
}

// unregister forgets all about s, except for its events.
func (s *subscriber) unregister() {
	s.registered = false
	s.paused = false
	s.hadStandby = false
	clear(s.continues)
	clear(s.aliases)
}

// rename follows actions.Rename. If either name ran, the result counts as running the types of
// both.
func (m *model) rename(from, into *subscriber) {
	from.running = from.running || into.running
	into.running = from.running
	m.merge(from, into)
	into.aliases[from.name] = true
	m.releaseDropped()
	m.separateWork()
}

// formerSelves returns the registered subscribers that r renames to name.
func (m *model) formerSelves(r release, name string) []*subscriber {
	names := slices.Concat([]string{name}, r[name].formerNames, slices.Collect(maps.Keys(m.subscriber(name).aliases)))
	return slices.DeleteFunc(m.all(), func(s *subscriber) bool {
		meets := slices.ContainsFunc(names, func(n string) bool { return n == s.name || s.aliases[n] })
		return !s.registered || r.has(s.name) || !meets
	})
}

// merge makes two subscribers one. An event that either has handled stays handled.
func (m *model) merge(from, into *subscriber) {
	widensReplay := into.registered && len(from.repeats)+len(into.repeats) > 0
	for _, e := range m.events {
		m.inherit(e, into, from)
		if widensReplay && into.withdrawn[e] == nil {
			into.allowRepeat(e)
		}
	}
	maps.Copy(into.handled, from.handled)
	maps.Copy(into.aliases, from.aliases)
	maps.DeleteFunc(into.tooOld, func(e *event, _ bool) bool { return !from.tooOld[e] })
	for _, e := range m.events {
		into.debts[e] = into.debts[e].plus(from.debts[e])
		if into.handled[e] {
			delete(into.debts, e)
		}
	}
	running := from.running || into.running
	for _, t := range eventTypes {
		wanted := from.types[t] || into.types[t]
		into.types[t] = from.runs(t) || into.runs(t) || wanted && !running
		into.waits[t] = into.waits[t].plus(from.waits[t])
		if from.leftover[t] || into.leftover[t] { // The pattern that has kept the type merges whole.
			into.waits[t] = into.waits[t].plus(debt{duty: may})
		}
		into.continueWork(t, from.continues[t])
		if wanted && !into.types[t] {
			m.strand(t)
		}
		if wanted {
			into.waits[t] = debt{duty: must}
		}
		if into.types[t] {
			delete(into.waits, t)
		}
	}
	clear(into.tail)
	into.running = running
	into.registered = true
	into.hadStandby = from.hadStandby || into.hadStandby
	into.paused = from.paused || into.paused
	delete(m.subscribers, from.name)
	m.replaceName(from.name, into.name)
}

// reassign moves, adds and drops t as r demands.
func (m *model) reassign(r release, t eventType) {
	m.move(t, m.handovers(r, t))
	for _, name := range r.names() {
		s := m.subscriber(name)
		switch wants := r[name].wants(t); {
		case wants && !s.types[t]:
			m.admit(s, t, r)
			m.add(s, t)
			s.tail[t] = !s.registered
		case !wants && s.types[t]:
			s.types[t] = false
			s.waits[t] = debt{duty: must, backlog: true}
		}
	}
}

func (m *model) add(s *subscriber, t eventType) {
	m.offerEarlier(s, t)
	for _, e := range m.eventsOf(t) {
		s.debts[e] = debt{duty: s.debts[e].duty}
	}
	s.types[t] = true
	delete(s.waits, t)
}

// offerEarlier allows s to handle the events of type t from before its subscription.
func (m *model) offerEarlier(s *subscriber, t eventType) {
	for _, e := range m.eventsOf(t) {
		if s.debts[e].duty == mustNot && !s.handled[e] && !s.tooOld[e] && !e.passed && s.withdrawn[e] == nil {
			s.debts[e] = debt{duty: may}
		}
	}
}

// forgetStandby ends all waits.
func (m *model) forgetStandby() {
	for _, s := range m.subscribers {
		clear(s.waits)
		s.excuse(func(e *event) bool { return !s.types[e.eventType] })
		maps.DeleteFunc(s.debts, func(e *event, _ debt) bool { return e.passed && !s.types[e.eventType] })
	}
}

// excuse frees s from the duty to handle some events. It may still get them.
func (s *subscriber) excuse(matches func(*event) bool) {
	for e, d := range s.debts {
		if matches(e) {
			s.debts[e] = debt{duty: min(d.duty, may)}
		}
	}
}

// isEmpty reports whether s has no types, waits or debts. An optional debt counts only if s has
// owed rows, such as the dead letter of a forgotten type.
func (s *subscriber) isEmpty(hasOwedRows bool, events []*event) bool {
	if hasOwedRows && slices.ContainsFunc(events, s.isTouched) {
		return false
	}
	for _, d := range s.debts {
		if d.duty == must || d.duty == may && hasOwedRows {
			return false
		}
	}
	return !slices.ContainsFunc(eventTypes, func(t eventType) bool { return s.types[t] || s.waits[t].duty == must })
}

// collector returns the working release, plus a subscription for each event that still waits or is
// withdrawn.
func (m *model) collector() release {
	r := release{}
	for name, s := range m.release {
		r[name] = subscription{patterns: s.patterns}
	}
	for _, s := range m.all() {
		for _, e := range m.events {
			isKept := s.debts[e].duty == must || s.withdrawn[e] != nil && s.registered
			if isKept && !r[s.name].wants(e.eventType) {
				r[s.name] = r[s.name].with(string(e.eventType))
			}
		}
	}
	return r
}
