package deploys

import (
	"maps"
	"slices"
)

// crossing is a subscriber that loses a type in a release, and one that gains it. Whether the type
// moves depends only on what the author means, and never on how the subscriptions are written.
type crossing struct {
	t            eventType
	giver, taker side
}

// side is a subscriber as it is before a release takes over.
type side struct {
	*subscriber
	nextName string // "" if the release removes it
}

// sides returns the subscribers that lose t and those that gain it, if r takes over.
func (m *model) sides(r release, t eventType) (losers, gainers []side) {
	nextNames := map[*subscriber]string{}
	for _, name := range r.names() {
		s := m.subscriber(name)
		for _, former := range m.formerSelves(r, name) {
			if former.running || !s.registered {
				s = former
			}
		}
		nextNames[s] = name
	}
	for _, s := range m.all() {
		switch wants := r[nextNames[s]].wants(t); {
		case wants && !s.runs(t):
			gainers = append(gainers, side{s, nextNames[s]})
		case !wants && s.runs(t):
			losers = append(losers, side{s, nextNames[s]})
		}
	}
	return losers, gainers
}

func (m *model) crossings(r release, t eventType) (list []crossing) {
	losers, gainers := m.sides(r, t)
	for _, giver := range losers {
		for _, taker := range gainers {
			list = append(list, crossing{t, giver, taker})
		}
	}
	return list
}

func (s side) isCalled(r release, name string) bool {
	return name == s.name || name == s.nextName || s.aliases[name] || slices.Contains(r[s.nextName].formerNames, name)
}

// isStated reports whether r says that the taker continues the giver's work.
func (c crossing) isStated(r release) bool {
	s := r[c.taker.nextName]
	return slices.ContainsFunc(s.patterns, func(pattern string) bool {
		return matches(pattern, c.t) && slices.ContainsFunc(s.givers[pattern], func(name string) bool { return c.giver.isCalled(r, name) })
	})
}

// reverts reports whether the work returns to a subscriber that has handed it over.
func (c crossing) reverts(r release) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(c.giver.continues[c.t])), func(name string) bool { return c.taker.isCalled(r, name) })
}

// handovers returns the crossings of t that the author means to be moves.
func (m *model) handovers(r release, t eventType) []crossing {
	return slices.DeleteFunc(m.crossings(r, t), func(c crossing) bool { return !c.isStated(r) && !c.reverts(r) })
}

// adders returns the subscribers that gain t without a move. They have their present names.
func (m *model) adders(r release, t eventType) (list []*subscriber) {
	_, gainers := m.sides(r, t)
	for _, s := range gainers {
		if !slices.ContainsFunc(m.handovers(r, t), func(c crossing) bool { return c.taker == s }) {
			list = append(list, s.subscriber)
		}
	}
	return list
}

// move hands t over. A taker owes what it or its givers owe, unless one of them has handled it.
func (m *model) move(t eventType, handovers []crossing) {
	giversOf := map[*subscriber][]*subscriber{}
	for _, c := range handovers {
		giversOf[c.taker.subscriber] = append(giversOf[c.taker.subscriber], c.giver.subscriber)
	}
	for _, e := range m.eventsOf(t) {
		for taker, givers := range giversOf {
			m.inherit(e, taker, givers...)
		}
		relieved := set[*subscriber]{}
		for taker, givers := range giversOf {
			giverHandled := slices.ContainsFunc(givers, func(s *subscriber) bool { return s.handled[e] })
			var given debt
			for _, giver := range givers {
				given = given.plus(giver.debts[e])
				relieved[giver] = relieved[giver] || !giverHandled || taker.handled[e]
			}
			taker.debts[e] = taker.debts[e].plus(given)
			if giverHandled || taker.handled[e] {
				delete(taker.debts, e)
			}
		}
		for giver, isRelieved := range relieved {
			delete(giver.withdrawn, e)
			giver.debts[e] = debt{duty: giver.debts[e].duty}
			if isRelieved {
				delete(giver.debts, e)
			}
		}
	}
	for _, c := range handovers {
		c.taker.continueWork(t, set[string]{c.giver.name: true})
		c.taker.continueWork(t, c.giver.continues[t])
		c.taker.types[t] = true
		c.giver.types[t] = false
		delete(c.taker.waits, t)
		delete(c.giver.waits, t)
	}
}

func (s *subscriber) continueWork(t eventType, of set[string]) {
	if s.continues[t] == nil {
		s.continues[t] = set[string]{}
	}
	maps.Copy(s.continues[t], of)
}

// separateWork notes that two subscribers that get a type side by side do different work.
func (m *model) separateWork() {
	for _, s := range m.all() {
		for t, names := range s.continues {
			maps.DeleteFunc(names, func(name string, _ bool) bool {
				return !s.types[t] || m.subscribers[name] != nil && m.subscribers[name].runs(t)
			})
		}
	}
}

func (m *model) replaceName(name, newName string) {
	for _, s := range m.subscribers {
		for _, names := range s.continues {
			if names[name] && s.name != newName {
				delete(names, name)
				names[newName] = true
			}
		}
	}
}
