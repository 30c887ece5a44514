package roster

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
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
	unstated   verdict = iota // They do not move, if the deploy is allowed: see [work.checkStated].
	unrelated                 // They do not move, by a declaration or a link.
	declared                  // They move, by a declaration.
	remembered                // They move, by a link or because a rollback reverts a merge.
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
func (p *Program) crossings(all changes, isRollback bool) (list []crossing) {
	// An unchanged subscriber has no crossing, and the number of pairs grows quadratically.
	all = all.where(func(c change) bool { return !slices.Equal(c.before.activeTypes, c.after.activeTypes) })
	for _, giver := range all {
		for _, taker := range all {
			list = append(list, p.crossingsOfPair(giver, taker, isRollback)...)
		}
	}
	return list
}

// crossingsOfPair decides by the taker's declarations, or else by the giver's links.
func (p *Program) crossingsOfPair(giver, taker change, isRollback bool) (list []crossing) {
	add := func(types periods.Set, v verdict) {
		if !types.IsEmpty() {
			list = append(list, crossing{giver.after.name, taker.after.name, types, v})
		}
	}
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
	dropped := periods.NewSet(giver.before.activeTypes, giver.after.activeTypes)
	types := dropped.Within(taker.after.activeTypes...).Except(taker.before.activeTypes...)
	narrower := periods.Omit(moving, periods.Uncovered(moving, staying)) // These override a pattern.
	add(types.Within(staying...).Except(narrower...), unrelated)
	add(types.Within(moving...).Except(staying...), declared)
	add(types.Within(narrower...), declared)

	undeclared := types.Except(moving...).Except(staying...)
	if isRollback && slices.Contains(giver.before.formerNames, taker.after.localName()) {
		add(undeclared, remembered) // A merge has given the taker's progress to the giver.
		return list
	}
	rest := undeclared
	for _, l := range giver.before.links {
		switch {
		case !slices.Contains(taker.after.names(), l.Peer):
			continue
		case l.Moved:
			add(undeclared.Intersect(l.Types), remembered)
		default:
			add(undeclared.Intersect(l.Types), unrelated)
		}
		rest = rest.Without(l.Types)
	}
	add(rest, unstated)
	return list
}

// checkStated returns an error if only the author can know whether a type moves. A move says where
// its giver's types go, and where its taker's come from, so their other crossings are no moves.
func (w work) checkStated(group string) error {
	for _, c := range w.crossings {
		for _, m := range w.moves() {
			if m.giver == c.giver || m.taker == c.taker {
				c.types = c.types.Without(m.types)
			}
		}
		if c.verdict == unstated && !c.types.IsEmpty() {
			giver := groups.Local(group, c.giver)
			taker := groups.Local(group, c.taker)
			return fmt.Errorf(unstatedText, strings.Join(c.types.Include, ", "), giver, taker, words.Shell(taker+"="+giver))
		}
	}
	return nil
}

const unstatedText = "this deploy takes %[1]q from %[2]q and gives it to %[3]q, so both could handle the same events; " +
	"declare on %[3]q what you mean: WithFormerName(%[2]q) or --sink-former-name %[4]s for a rename, " +
	"WithFormerSubscriber(%[2]q) or --sink-former-subscriber %[4]s if the type moves with its progress, " +
	"WithUnrelatedSubscriber(%[2]q) or --sink-unrelated-subscriber %[4]s if the two do different work; " +
	"another service needs a group of its own"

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
