package roster

import (
	"maps"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/periods"
)

// release says how progress passes from the registered subscribers to those of a program. A type
// that a subscriber gains or loses without a move is added or dropped. docs/groups.md has the
// rules.
type release struct {
	renames []rename
	moves   []move // between the names that result from the renames
}

// rename says that a subscriber of the program continues the one that is stored as from.
type rename struct{ from, to string }

// move says that taker continues with some types where giver has stopped.
type move struct {
	giver, taker string
	types        periods.Set
}

func (rel release) isEmpty() bool { return len(rel.renames)+len(rel.moves) == 0 }

// plan compares the program with the subscriptions that its group has run last. It has no side
// effects. A standby and a worker that takes over use the same plan.
func (p *Program) plan(s snapshot) (rel release) {
	running := make(map[string][]string)
	moved := make(map[string]periods.Set)
	for _, row := range s.ofGroup(p.Group) {
		name := p.successor(s, row)
		if name != row.Name {
			rel.renames = append(rel.renames, rename{row.Name, name})
		}
		if !row.Missing {
			running[name] = periods.Union(running[name], row.Types)
		}
		moved[name] = moved[name].Union(periods.NewSet(row.MovedTypes, row.MovedExcept))
	}

	for _, giver := range slices.Sorted(maps.Keys(running)) {
		next, stays := p.subscriber(giver)
		for _, taker := range p.Subscribers {
			types := periods.NewSet(running[giver], periods.Union(next.Types, running[taker.Name])).Within(taker.Types...)
			if !stays { // A removed subscriber keeps its events, unless this reverts a move.
				types = types.Intersect(moved[giver]).Intersect(moved[taker.Name])
			}
			if !types.IsEmpty() {
				rel.moves = append(rel.moves, move{giver, taker.Name, types})
			}
		}
	}

	// Events can also wait under a former name that only a canary has had. They pass on once the
	// new name is registered, but not while other replicas deliver.
	for _, name := range slices.Sorted(maps.Keys(s.periods)) {
		successor := p.successor(s, eventsdb.RosterSubscribersRow{Name: name})
		if !s.has(name) && s.has(successor) && s.registration(p.Group) == 0 {
			rel.renames = append(rel.renames, rename{name, successor})
		}
	}
	return rel
}

// successor returns the name under which the program continues a stored subscriber. That is its own
// name, unless the program lacks it and has a subscriber with whom it has ever shared a name.
func (p *Program) successor(s snapshot, row eventsdb.RosterSubscribersRow) string {
	if _, stays := p.subscriber(row.Name); stays || row.Name == groups.OwnPoller && s.hasOwnPoller() {
		return row.Name
	}
	for _, name := range slices.Concat([]string{groups.Local(p.Group, row.Name)}, row.FormerNames) {
		for _, sub := range p.Subscribers {
			stored, _ := s.subscriber(sub.Name)
			if sub.Name == groups.Stored(p.Group, name) || slices.Contains(slices.Concat(sub.FormerNames, stored.FormerNames), name) {
				return sub.Name
			}
		}
	}
	return row.Name
}

// unmoved returns those of types that move neither to nor from the named subscriber.
func (rel release) unmoved(name string, types periods.Set) periods.Set {
	for _, m := range rel.movesOf(name) {
		types = types.Without(m.types)
	}
	return types
}

func (rel release) movesOf(name string) []move {
	return slices.DeleteFunc(slices.Clone(rel.moves), func(m move) bool { return m.giver != name && m.taker != name })
}

// waiting returns the types whose events wait for a subscriber once it has the given types: those
// that it has had or waited for, unless they move.
func (rel release) waiting(s snapshot, name string, types []string) periods.Set {
	row, _ := s.subscriber(name)
	earlier := s.lastPeriod(name).Waiting().Without(periods.NewSet(types, nil))
	// Unite the smallest sets, because a union can be too large: see [periods.Set].
	return earlier.Union(rel.unmoved(name, periods.NewSet(row.Types, types)))
}

// lineage returns what later releases must know about a stored subscriber that becomes next.
func (p *Program) lineage(rel release, row eventsdb.RosterSubscribersRow, next Subscriber) eventsdb.SaveLineageParams {
	moved := periods.NewSet(row.MovedTypes, row.MovedExcept).Without(periods.NewSet(row.Types, next.Types))
	for _, m := range rel.movesOf(next.Name) {
		moved = moved.Union(m.types)
	}

	// Two names that one program uses side by side are different subscribers.
	names := slices.DeleteFunc(slices.Concat(row.FormerNames, next.FormerNames), func(name string) bool {
		return slices.Contains(p.Names(), groups.Stored(p.Group, name))
	})

	return eventsdb.SaveLineageParams{
		Name:        next.Name,
		KnownTypes:  periods.Union(row.KnownTypes, slices.Concat(row.Types, next.Types)),
		MovedTypes:  moved.Include,
		MovedExcept: moved.Exclude,
		FormerNames: periods.Union(names, nil),
	}
}
