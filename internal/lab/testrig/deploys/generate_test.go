package deploys

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

// generator draws one history.
type generator struct {
	*rand.Rand
	history
	releases []release // in the order of their starts, canaries included
	current  release
	previous release
	changed  []eventType       // by the latest deploy
	names    int               // how many subscribers have been named
	replaced map[string]string // the old name of each subscriber that was renamed undeclared
}

// generate returns a history with between two and maxDeploys deploys.
func generate(seed uint64, maxDeploys int) history {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), replaced: map[string]string{}}
	g.settings = []setting{pick(g, named, unnamed)}
	if g.oneIn(2) {
		g.settings = append(g.settings, pick(g, single, pooled))
	}
	if g.oneIn(2) {
		g.settings = append(g.settings, relayed)
	}

	if g.oneIn(3) {
		g.settings = append(g.settings, terse)
	}
	if seed%3 == 0 {
		g.settings = append(g.settings, audited)
	}

	g.current = release{}
	for range pick(g, 1, 2) {
		g.current[g.newName()] = subscription{}.with(g.pattern()).with(g.pattern())
	}
	g.start(g.current)
	g.traffic()
	for range 2 + g.IntN(max(1, maxDeploys-1)) {
		g.deploy(g.nextRelease())
		g.traffic()
		g.operate()
	}
	return g.history
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *generator) add(v verb, args ...any) {
	g.steps = append(g.steps, parseStep(string(v)+" "+fmt.Sprintln(args...)))
}

func (g *generator) newName() string {
	g.names++
	return string(rune('a' + g.names - 1))
}

func (g *generator) pattern() string {
	if g.oneIn(10) {
		return "*"
	}
	return pick(g, "OrderA", "OrderA", "OrderB", "Refund", "Refund", "Order*")
}

// eventType prefers the types that the latest deploy changes, and then those that are wanted.
func (g *generator) eventType() eventType {
	wanted := differingTypes(g.current, nil)
	if len(g.changed) > 0 && g.oneIn(2) {
		return pick(g, g.changed...)
	}
	return pick(g, pick(g, wanted, wanted, eventTypes)...)
}

// differingTypes returns the types whose subscribers differ between two releases.
func differingTypes(a, b release) []eventType {
	names := slices.Concat(a.names(), b.names())
	return slices.DeleteFunc(slices.Clone(eventTypes), func(t eventType) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return a[name].wants(t) != b[name].wants(t) })
	})
}

func (g *generator) aggregate() string { return pick(g, "x", "y") }

// nextRelease returns an earlier release, or the current one with up to three changes.
func (g *generator) nextRelease() release {
	if g.previous != nil && g.IntN(5) < 2 {
		return pick(g, g.previous, g.previous, pick(g, g.releases...))
	}
	next := maps.Clone(g.current)
	for next.equal(g.current) {
		for range pick(g, 1, 1, 2, 2, 3) {
			g.change(next)
		}
	}
	return next
}

// maxSubscribers limits the size of a generated release.
const maxSubscribers = 3

// change makes one change to r, or none if the change that it draws does not apply.
func (g *generator) change(r release) {
	name := pick(g, r.names()...)
	s := r[name]
	pattern := pick(g, s.patterns...)
	switch g.IntN(17) {
	case 0, 1: // add a type or a subscriber
		taker := g.taker(r, "")
		r[taker] = r[taker].with(g.pattern())
	case 2: // widen
		r[name] = s.without("OrderA").without("OrderB").with("Order*")
	case 3, 4, 5: // narrow, or drop a type
		r[name] = shed(s, pattern)
	case 6, 7, 8, 9: // move a type
		r[name] = shed(s, pattern)
		if pattern == "Order*" {
			pattern = pick(g, pattern, "OrderB")
		}
		taker := g.taker(r, name)
		r[taker] = r[taker].taking(pattern, name)
	case 10: // rename, and declare it
		s.formerNames = append(slices.Clone(pick(g, s.formerNames, nil)), name)
		delete(r, name)
		r[g.newName()] = s
	case 11: // rename without a declaration
		newName := g.newName()
		g.replaced[newName] = name
		delete(r, name)
		r[newName] = subscription{patterns: s.patterns}
	case 12: // declare a rename late, or remove a subscriber
		if old := g.replaced[name]; old != "" {
			r[name] = subscription{patterns: s.patterns, formerNames: []string{old}}
		} else if len(r) > 1 {
			delete(r, name)
		}
	case 13, 14, 15: // drop a type, and add it or a wider one elsewhere for an unrelated reason
		r[name] = shed(s, pattern)
		other := g.taker(r, name)
		r[other] = r[other].with(pick(g, pattern, pattern, "*", g.pattern()))
	case 16: // remove a subscriber, and hand all its types over
		for _, pattern := range s.patterns {
			taker := g.taker(r, name)
			r[taker] = r[taker].taking(pattern, name)
		}
		delete(r, name)
	}
}

// shed narrows or drops a pattern, but leaves s at least one.
func shed(s subscription, pattern string) subscription {
	switch {
	case pattern == "*":
		return s.without(pattern).with("Order*")
	case pattern == "Order*":
		return s.without(pattern).with("OrderA")
	case len(s.patterns) > 1:
		return s.without(pattern)
	}
	return s
}

// taker returns a subscriber of r other than giver, or a new one.
func (g *generator) taker(r release, giver string) string {
	others := slices.DeleteFunc(r.names(), func(name string) bool { return name == giver })
	if len(others) == 0 || len(r) < maxSubscribers && g.oneIn(2) {
		return g.newName()
	}
	return pick(g, others...)
}

func (g *generator) start(r release) {
	g.releases = append(g.releases, r)
	g.add(start, r)
	if g.oneIn(8) {
		g.add(start, r)
	}
}

// deploy brings a release into service, or only tries it.
func (g *generator) deploy(next release) {
	g.changed = differingTypes(g.current, next)
	end := pick(g, stop, stop, kill)
	switch g.IntN(8) {
	case 0, 1: // a canary, which may stay as a standby
		g.start(next)
		g.traffic()
		if !g.oneIn(4) {
			g.add(end, newRelease)
		}
		g.previous = next
		return
	case 2: // with downtime
		g.add(end, allReplicas)
		g.traffic()
		g.start(next)
	case 3, 4, 5: // rolling
		g.start(next)
		g.traffic()
		if g.oneIn(4) {
			g.add(end, oldest)
			g.traffic()
		}
		g.add(end, oldReleases)
	case 6, 7: // the old release stalls, and may win the group back
		g.start(next)
		g.add(stall, g.eventType(), g.aggregate(), pick(g, beforeCall, withinCall, beforeCommit, afterCall))
		g.traffic()
		if g.oneIn(4) { // It sleeps through further deploys.
			break
		}
		g.add(wake)
		if g.oneIn(2) {
			g.add(end, newRelease)
			g.previous = next
			return
		}
		g.add(end, oldReleases)
	}
	g.previous = g.current
	g.current = next
}

// traffic publishes a few events. It may leave them in flight for the next step.
func (g *generator) traffic() {
	for range 1 + g.IntN(3) {
		switch g.IntN(16) {
		case 0:
			g.add(fail, g.eventType(), g.aggregate())
		case 1:
			g.add(fail, g.eventType(), g.aggregate(), pick(g, g.current.names()...))
		case 2:
			g.add(reject, g.eventType(), g.aggregate())
		case 3:
			g.add(begin, g.eventType(), g.aggregate())
		default:
			g.add(publish, g.eventType(), g.aggregate())
		}
	}
	if g.oneIn(3) {
		g.add(commit)
	}
	if !g.oneIn(3) {
		g.add(pick(g, settle, settle, settle, examine))
	}
}

// operate adds what operators do between deploys.
func (g *generator) operate() {
	for _, name := range g.current.names() {
		if old := g.replaced[name]; old != "" && g.oneIn(2) {
			delete(g.replaced, name)
			g.add(wake)
			g.add(stop, allReplicas)
			g.add(rename, old, name)
			g.start(g.current)
		}
	}
	if g.oneIn(6) {
		g.add(pause, pick(g, g.current.names()...))
	}
	if !g.oneIn(3) {
		g.add(pick(g, repair, repair, retry, resume, forget, archive, archive))
	}
}
