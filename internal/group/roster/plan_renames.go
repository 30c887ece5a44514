package roster

import (
	"maps"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
)

// rename says that a subscriber of the program continues the one that is stored as from.
type rename struct{ from, to string }

func (p *Program) renames(s state) (list []rename) {
	for _, r := range s.all() {
		name := p.successor(s, r)
		// Events can also wait under a former name that only a standby has had. They pass on once
		// the new name is registered, but not while other replicas deliver.
		if name != r.name && (s.has(r.name) || s.has(name) && s.registration() == 0) {
			list = append(list, rename{r.name, name})
		}
	}
	return list
}

// successor returns the name under which the program continues r. That is its own name, unless the
// program lacks it and has a subscriber with whom it has ever shared a name.
func (p *Program) successor(s state, r record) string {
	if p.has(r.name) {
		return r.name
	}
	for _, name := range r.names() {
		for _, sub := range p.Subscribers {
			if slices.Contains(sub.FormerNames, name) || slices.Contains(s.find(sub.Name).names(), name) {
				return sub.Name
			}
		}
	}
	return r.name
}

// renamed returns the state after a rename. If both names have progress, the two merge. If both
// were active, a link lets a rollback split them again.
func (s state) renamed(r rename) state {
	from := s.find(r.from)
	kept := s.find(r.to).merged(from)
	if s.has(r.from) {
		kept = from.merged(s.find(r.to))
		kept.formerNames = periods.Union(kept.formerNames, []string{from.localName()})
	}
	if from.status == active && s.find(r.to).status == active {
		kept.links = append(kept.links, link{from.localName(), periods.NewSet(from.activeTypes, nil), true})
	}
	kept.name = r.to
	s.records = maps.Clone(s.records)
	delete(s.records, r.from)
	s.records[r.to] = kept
	return s.withValidLinks()
}

// merged returns r with the types and the lineage of other, including the types that other awaits.
func (r record) merged(other record) record {
	types := periods.Union(r.types, other.types)
	for _, period := range other.periods {
		types = periods.Union(types, period.Waiting().Include)
	}
	r = r.withTypes(types, nil)
	r.status = max(r.status, other.status)
	r.activeTypes = periods.Union(r.activeTypes, other.activeTypes)
	r.knownTypes = periods.Union(r.knownTypes, other.knownTypes)
	r.formerNames = periods.Union(r.formerNames, other.formerNames)
	r.links = slices.Concat(r.links, other.links)
	return r
}
