package roster

import (
	"errors"
	"maps"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
)

// plan returns the state after the program has taken over from s, and the work that leads there. It
// has no side effects. A standby and a worker that takes over use the same plan.
func (p *Program) plan(s state) (next state, w work, err error) {
	if err := errors.Join(p.conflict(s), s.check()); err != nil {
		return state{}, work{}, err
	}
	current := s.version()
	w.renames = p.renames(s)
	for _, r := range w.renames {
		s = s.renamed(r)
	}
	ifNothingMoves := p.apply(s, nil)
	isRollback := slices.Contains(s.versions, ifNothingMoves.version())
	w.crossings = p.crossings(s.changesTo(ifNothingMoves), isRollback)
	if err := w.checkStated(p.Group); err != nil && !isRollback && !p.InTest {
		return state{}, work{}, err
	}
	next = p.apply(s, w.moves()).withLinks(s, w.crossings)
	w.changes = s.changesTo(next)
	if current != "" && current != next.version() {
		next.versions = periods.Union(s.versions, []string{current, next.version()})
	}
	w.groupChanged = slices.Contains(s.hooked, p.Group) != p.Hooked || len(next.versions) > len(s.versions)
	w.converts = slices.ContainsFunc(s.all(), record.needsConversion)
	return next, w, errors.Join(next.check(), w.check())
}

// apply gives the program's subscribers their types. All other subscribers become missing, and lose
// only the types that move. A pattern stays whole if a part of it remains.
func (p *Program) apply(s state, moved moves) state {
	next := s
	next.records = maps.Clone(s.records)
	for name, r := range s.records {
		if r.status != active || p.has(name) {
			continue
		}
		if moved.involve(name) {
			r = r.withTypes(moved.unmoved(name, periods.NewSet(r.types, nil)).Include, moved)
		}
		r.status = missing
		r.activeTypes = nil
		next.records[name] = r
	}

	for i, sub := range p.Subscribers {
		r := s.find(sub.Name)
		r.knownTypes = periods.Union(r.knownTypes, slices.Concat(r.types, sub.Types))
		// Two names that one program uses side by side are different subscribers.
		r.formerNames = slices.DeleteFunc(periods.Union(r.formerNames, sub.FormerNames), func(name string) bool {
			return p.has(groups.Stored(p.Group, name))
		})
		r = r.withTypes(sub.Types, moved)
		r.status = active
		r.activeTypes = sub.Types
		r.received = nil
		if i < len(p.Received) {
			r.received = p.Received[i]
		}
		next.records[sub.Name] = r
	}
	return next
}
