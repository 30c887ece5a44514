package deploys

import (
	"errors"
	"maps"
	"slices"

	"github.com/outbox/outbox"
)

// author writes the intent of a release into its program, as docs/groups.md says. The author never
// declares two subscribers unrelated in a rollback.
type author struct {
	*model
	terse bool
	ran   []release // those that have taken over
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

func (c crossing) pair() pair { return pair{c.t, c.giver.name, c.taker.nextName} }

func (a *author) isRollback(r release) bool { return slices.ContainsFunc(a.ran, r.subscribesLike) }

// needs returns what r must declare, if it takes over now.
func (a *author) needs(r release) declarations {
	d := declarations{unrelated: set[pair]{}}
	for _, t := range eventTypes {
		for _, c := range a.crossings(r, t) {
			isExplained := slices.ContainsFunc(a.handovers(r, t), func(move crossing) bool {
				return move.giver == c.giver || move.taker == c.taker
			})
			d.moves = d.moves || c.isStated(r) && !c.reverts(r)
			if !isExplained && !a.isRollback(r) {
				d.addUnrelated(r, c)
			}
		}
	}
	return d
}

// addUnrelated notes the option on one subscription, which applies to all types of its pattern
// that do not move by a declaration.
func (d declarations) addUnrelated(r release, c crossing) {
	patterns := r[c.taker.nextName].patterns
	pattern := string(c.t)
	if !slices.Contains(patterns, pattern) {
		pattern = patterns[slices.IndexFunc(patterns, func(p string) bool { return matches(p, c.t) })]
	}
	for _, t := range append([]eventType{eventType(pattern)}, eventTypes...) {
		if matches(pattern, t) && !(crossing{t, c.giver, c.taker}).isStated(r) {
			d.unrelated[pair{t, c.giver.name, c.taker.nextName}] = true
		}
	}
}

// mustDeclare reports whether r is certain to be refused without declarations, because it gives a
// type only to subscribers that have never had it.
func (a *author) mustDeclare(r release) bool {
	return slices.ContainsFunc(eventTypes, func(t eventType) bool {
		returns := func(c crossing) bool {
			return slices.ContainsFunc(a.ran, func(old release) bool {
				return slices.ContainsFunc(old.names(), func(name string) bool { return c.taker.isCalled(r, name) && old[name].wants(t) })
			})
		}
		crossings := a.crossings(r, t)
		return len(crossings) > 0 && !slices.ContainsFunc(crossings, returns)
	})
}

// check returns errSurprise unless a program with d says what its author means, were it to take
// over now. Replicas race for the lock, and a stalled one can return after further deploys.
func (a *author) check(r release, d declarations) error {
	needed := a.needs(r)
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
