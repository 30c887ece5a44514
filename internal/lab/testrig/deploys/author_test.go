package deploys

import (
	"errors"
	"maps"
	"slices"

	"github.com/outbox/outbox"
)

// author writes the intent of a release into its program, as docs/groups.md says. The author
// declares that two subscribers are unrelated only if both name the type, and never in a rollback.
type author struct {
	*model
	terse bool
	// lastUnrelated holds the crossings that the last release has declared unrelated.
	lastUnrelated set[pair]
	everUnrelated set[eventType]
	// merged is true if an operator has merged subscribers since the last takeover, so that the
	// working release no longer says which types they name.
	merged bool
}

type pair struct {
	t            eventType
	giver, taker string
}

// declarations are the options that a program has beside its subscriptions.
type declarations struct {
	moves     bool // it declares the givers of its release
	unrelated set[pair]
}

// errSurprise ends a history without a fault.
var errSurprise = errors.New("a program meets a release that its author has not expected")

func (c crossing) pair() pair { return pair{c.t, c.giver.nextName, c.taker.nextName} }

// declare returns what r must declare, if it takes over now.
func (a *author) declare(r release) declarations {
	d := declarations{unrelated: set[pair]{}}
	for _, t := range eventTypes {
		for _, c := range a.crossings(r, t) {
			bothName := c.giver.nextName != "" && r[c.taker.nextName].names(t) && (a.merged || a.release[c.giver.name].names(t))
			returns := c.taker.types[t] // It is missing, so its events have waited.
			switch {
			case c.reverts(r):
			case c.isStated(r):
				d.moves = d.moves || !bothName || returns || c.taker.leftover[t] || a.merged || a.everUnrelated[t]
			case bothName && !returns && !a.lastUnrelated[pair{t, c.taker.name, c.giver.name}]:
				d.unrelated[c.pair()] = true
			}
		}
	}
	d.moves = d.moves || len(d.unrelated) > 0
	return d
}

// check returns errSurprise unless a program with d says what its author means, were it to take
// over now. Replicas race for the lock, and a stalled one can return after further deploys.
func (a *author) check(r release, d declarations) error {
	needed := a.declare(r)
	isMissing := func(p pair) bool { return !d.unrelated[p] }
	if needed.moves && !d.moves || slices.ContainsFunc(slices.Collect(maps.Keys(needed.unrelated)), isMissing) {
		return errSurprise
	}
	for _, t := range eventTypes {
		if slices.ContainsFunc(a.handovers(r, t), func(c crossing) bool { return d.unrelated[c.pair()] }) {
			return errSurprise
		}
	}
	return nil
}

func (a *author) noteTakeover(r release, d declarations) {
	if !r.subscribesLike(a.release) {
		a.lastUnrelated = a.declare(r).unrelated
	}
	for p := range d.unrelated {
		a.everUnrelated[p.t] = true
	}
	a.merged = false
}

func (a *author) noteMerge() {
	a.merged = true
	a.lastUnrelated = nil
}

// options returns the declarations of one subscription of r.
func (d declarations) options(r release, name, pattern string) (options []outbox.SubscribeOption) {
	for _, giver := range r[name].givers[pattern] {
		keeps := func(name string) bool {
			return (name == giver || slices.Contains(r[name].formerNames, giver)) && r[name].wants(eventType(pattern))
		}
		if d.moves && !slices.ContainsFunc(r.names(), keeps) {
			options = append(options, outbox.WithFormerSubscriber(giver))
		}
	}
	for p := range d.unrelated {
		if p.taker == name && string(p.t) == pattern {
			options = append(options, outbox.WithUnrelatedSubscriber(p.giver))
		}
	}
	return options
}
