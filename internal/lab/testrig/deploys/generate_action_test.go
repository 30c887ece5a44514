package deploys

import (
	"math/rand/v2"
	"slices"
)

// withActions mixes withdrawals, replays and scheduled events into two histories of three. The
// others stay as they are, because an action waits for the events that a deploy should meet in
// flight.
func withActions(h history, seed uint64, without []string) history {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 1))}
	if g.oneIn(3) || slices.Contains(without, "actions") {
		return h
	}
	g.settings = h.settings
	t := pick(g, eventTypes...)
	if g.oneIn(6) { // The event has no subscriber yet.
		g.add(publish, t, g.aggregate())
		g.add(withdraw, t)
	}
	for _, s := range h.steps {
		g.steps = append(g.steps, s)
		switch s.verb {
		case start:
			g.current = parseRelease(s.args)
		case publish, fail, reject, stall:
			t = eventType(s.arg(0))
		}
		if g.oneIn(5) {
			g.act(t, pick(g, g.current.names()...))
		}
	}
	g.steps = slices.DeleteFunc(g.steps, func(s step) bool { return slices.Contains(without, string(s.verb)) })
	return g.history
}

// act adds an action on a type or a subscriber. It undoes only what the history has done.
func (g *generator) act(t eventType, name string) {
	has := func(v verb) bool { return slices.ContainsFunc(g.steps, func(s step) bool { return s.verb == v }) }
	switch n := g.IntN(14); {
	case n < 4 && has(withdraw):
		g.steps = append(g.steps, parseStep(pick(g, "discard", "discard", "retry-all", "restore", "restore id")))
	case n < 6 && (has(replay) || has(resend)) && g.oneIn(2):
		g.add(endReplay)
	case n < 8:
		if g.oneIn(2) { // It keeps the next event undelivered.
			g.add(pause, name)
		}
		g.add(pick(g, publish, publish, fail), t, g.aggregate())
		g.add(withdraw, t, pick(g, "", "", name))
	case n < 11:
		if g.oneIn(5) {
			g.add(bar, t)
		}
		if g.oneIn(3) {
			g.add(relapse, pick(g, "", reject))
		}
		if g.oneIn(2) {
			g.add(replay, name)
		} else {
			g.add(resend, t, name)
		}
	case n < 13:
		g.add(race, pick(g, replay, withdraw), t, g.aggregate(), name)
	default:
		g.add(mature)
		g.add(schedule, t, g.aggregate())
	}
}
