package roster

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
)

// crossing is a set of types that giver drops and taker gains in the same deploy. Unless they
// move, they wait for the giver, and the taker gets them like any other type that it adds.
type crossing struct {
	giver, taker string
	types        periods.Set
	verdict      verdict
}

// verdict says whether the types of a crossing move, and why.
type verdict int

const (
	undecided  verdict = iota // They do not move. The log asks whether they should.
	unrelated                 // They do not move, by a declaration or a link.
	declared                  // They move, by a declaration.
	remembered                // They move, by a link.
	assumed                   // They move, because both sides name the type. The log warns.
)

func (c crossing) isMove() bool { return c.verdict >= declared }

// moves holds crossings whose types move.
type moves []crossing

func (w work) moves() moves {
	return slices.DeleteFunc(slices.Clone(w.crossings), func(c crossing) bool { return !c.isMove() })
}

func (c crossing) involves(name string) bool { return c.giver == name || c.taker == name }

func (list moves) involve(name string) bool {
	return slices.ContainsFunc(list, func(c crossing) bool { return c.involves(name) })
}

// unmoved returns those of types that move neither to nor from the named subscriber.
func (list moves) unmoved(name string, types periods.Set) periods.Set {
	for _, c := range list {
		if c.involves(name) {
			types = types.Without(c.types)
		}
	}
	return types
}

// crossings finds the types that one subscriber drops and another gains, and decides about them.
// All declarations come first, because they limit what is assumed for other pairs.
func (p *Program) crossings(all changes) (list []crossing) {
	// An unchanged subscriber has no crossing, and the number of pairs grows quadratically.
	all = all.where(func(c change) bool { return !slices.Equal(c.before.activeTypes, c.after.activeTypes) })
	for _, addForPair := range []func([]crossing, change, change) []crossing{p.addStated, p.addUnstated} {
		for _, giver := range all {
			for _, taker := range all {
				list = addForPair(list, giver, taker)
			}
		}
	}
	return list
}

func crossingTypes(giver, taker change) periods.Set {
	dropped := periods.NewSet(giver.before.activeTypes, giver.after.activeTypes)
	return dropped.Within(taker.after.activeTypes...).Except(taker.before.activeTypes...)
}

// add appends a crossing, unless it has no types.
func add(list []crossing, giver, taker change, types periods.Set, v verdict) []crossing {
	if types.IsEmpty() {
		return list
	}
	return append(list, crossing{giver.after.name, taker.after.name, types, v})
}

// addStated adds the crossings that the taker declares, or else that the giver has a link for.
func (p *Program) addStated(list []crossing, giver, taker change) []crossing {
	var moving, staying []string
	for _, d := range p.Declarations {
		switch {
		case groups.Stored(p.Group, d.Taker) != taker.after.name:
		case !slices.Contains(giver.after.names(), groups.Local(p.Group, d.Giver)):
		case d.Unrelated:
			staying = append(staying, d.EventType)
		default:
			moving = append(moving, d.EventType)
		}
	}
	types := crossingTypes(giver, taker)
	list = add(list, giver, taker, types.Within(staying...), unrelated)
	list = add(list, giver, taker, types.Within(moving...).Except(staying...), declared)

	undeclared := types.Except(moving...).Except(staying...)
	for _, l := range giver.before.links {
		switch {
		case !slices.Contains(taker.after.names(), l.Peer):
		case l.Moved:
			list = add(list, giver, taker, undeclared.Intersect(l.Types), remembered)
		default:
			list = add(list, giver, taker, undeclared.Intersect(l.Types), unrelated)
		}
	}
	return list
}

// addUnstated adds the crossings that [Program.addStated] has left. A move is assumed only if both
// sides name the type without a wildcard, the giver stays, and the taker was not missing with that
// type. A declared move of the type from the giver, or any declaration by the taker, rules it out.
func (p *Program) addUnstated(list []crossing, giver, taker change) []crossing {
	if giver.removes() && taker.activates() { // The log asks about a rename instead.
		return list
	}
	isPair := func(c crossing) bool { return c.giver == giver.after.name && c.taker == taker.after.name }
	types := crossingTypes(giver, taker)
	for _, t := range giver.before.activeTypes {
		bothName := !strings.Contains(t, "*") && slices.Contains(taker.after.activeTypes, t)
		stated := slices.ContainsFunc(list, func(c crossing) bool { return isPair(c) && c.types.Has(t) })
		if !bothName || stated || giver.removes() || periods.Matches(taker.before.types, t) {
			continue
		}
		movesElsewhere := slices.ContainsFunc(list, func(c crossing) bool {
			return c.verdict == declared && c.types.Has(t) && (c.involves(giver.after.name) || c.involves(taker.after.name))
		})
		ruledOut := slices.ContainsFunc(p.Declarations, func(d dispatch.Declaration) bool {
			return d.Unrelated && d.Taker == taker.after.localName() && d.EventType == t // even if it misspells the giver
		})
		v := assumed
		if movesElsewhere || ruledOut {
			v = unrelated
		}
		list = add(list, giver, taker, types.Within(t), v)
	}
	for _, c := range list {
		if isPair(c) {
			types = types.Except(c.types.Include...)
		}
	}
	return add(list, giver, taker, types, undecided)
}

// link remembers who has had some of its holder's types before a crossing or a rename. A rollback
// declares nothing, so the link decides whether the types move back. A link lasts while its holder
// has the types and its peer does not.
type link struct {
	Peer  string // without the group prefix
	Types periods.Set
	Moved bool
}

// withLinks returns s with the links of the crossings that have led from before to s. A taker also
// gets the giver's links, so that a rollback can revert several deploys. Such a link says Moved
// only if every crossing on the way was a move.
func (s state) withLinks(before state, crossings []crossing) state {
	s.records = maps.Clone(s.records)
	for _, c := range crossings {
		if c.verdict == undecided {
			continue
		}
		taker := s.records[c.taker]
		taker.links = append(slices.Clone(taker.links), link{groups.Local(s.group, c.giver), c.types, c.isMove()})
		for _, l := range before.records[c.giver].links {
			taker.links = append(taker.links, link{l.Peer, l.Types.Intersect(c.types), l.Moved && c.isMove()})
		}
		s.records[c.taker] = taker
	}
	return s.withValidLinks()
}

// withValidLinks returns s without the links that have ended, and with the peers' present names.
func (s state) withValidLinks() state {
	records := make(map[string]record)
	for name, r := range s.records {
		var valid []link
		for _, l := range r.links {
			peer := s.peerOf(r, l)
			l.Peer = peer.localName()
			l.Types = l.Types.Within(r.types...).Except(peer.activeTypes...)
			if !l.Types.IsEmpty() && !slices.ContainsFunc(valid, func(other link) bool { return reflect.DeepEqual(l, other) }) {
				valid = append(valid, l)
			}
		}
		r.links = valid
		records[name] = r
	}
	s.records = records
	return s
}

// peerOf returns the subscriber that has the name of a link's peer, or else another one than the
// holder that has had it.
func (s state) peerOf(holder record, l link) record {
	stored := groups.Stored(s.group, l.Peer)
	for _, r := range s.all() {
		if !s.has(stored) && r.name != holder.name && slices.Contains(r.formerNames, l.Peer) {
			return r
		}
	}
	return s.find(stored)
}
