package roster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
)

// conflict returns an error if the program contradicts itself or another group.
func (p *Program) conflict(s state) error {
	if p.Group != "" && len(p.Subscribers) == 0 {
		return fmt.Errorf("group %s has no subscriber", p.Group)
	}
	if slices.ContainsFunc(s.all(), record.isOwnPoller) {
		return errors.New("a worker without a group would take events from your own poller: give it a group, " +
			"or stop the poller and run `outbox subscriber forget " + groups.OwnPoller + "`")
	}
	for _, d := range p.Declarations {
		giver := groups.Local(p.Group, d.Giver)
		keeps := func(sub Subscriber) bool {
			isGiver := sub.Name == groups.Stored(p.Group, giver) || slices.Contains(sub.FormerNames, giver)
			return isGiver && sub.Name != groups.Stored(p.Group, d.Taker) && periods.Matches(sub.Types, d.EventType)
		}
		if !d.Unrelated && slices.ContainsFunc(p.Subscribers, keeps) {
			return fmt.Errorf("%q cannot move from %q to %q, because %[2]q still subscribes to it", d.EventType, d.Giver, d.Taker)
		}
	}

	for _, name := range s.hooked {
		if p.Hooked && name != p.Group {
			return fmt.Errorf("%s audits events or has OnPublished, and only one group can: start one of the two without", groups.Describe(name))
		}
	}
	for _, other := range s.others {
		if p.has(other.name) {
			return fmt.Errorf("another group has a subscriber %q: choose another name, or use `outbox subscriber rename`", other.name)
		}
		if p.Hooked && other.needsConversion() {
			return errors.New("the unnamed group's workers are of an earlier release and set published_at themselves, so no other group can audit events or have OnPublished: upgrade them first, or run `outbox group rename '' NAME`")
		}
	}
	return nil
}

// check returns an error unless the invariants of a state hold:
//
//  1. Workers deliver only types that the subscriber has, and none unless it is active.
//  2. A link covers only types that its holder has, and that its peer does not get.
func (s state) check() error {
	for _, r := range s.records {
		if len(periods.Uncovered(r.activeTypes, r.types)) > 0 || r.status != active && len(r.activeTypes) > 0 {
			return fmt.Errorf("internal error: %q would get types that it does not subscribe to", r.name)
		}
		for _, l := range r.links {
			peer := s.peerOf(r, l)
			if !l.Types.Except(r.types...).IsEmpty() || !l.Types.Within(peer.activeTypes...).IsEmpty() {
				return fmt.Errorf("internal error: the link from %q to %q has ended", r.name, peer.name)
			}
		}
	}
	return nil
}

// check returns an error unless each subscriber keeps every type that it had or waited for, waits
// for it, or gives it to a taker. A pattern is tested as if it were a type.
func (w work) check() error {
	for _, c := range w.changes {
		for _, t := range slices.Concat(c.before.types, c.before.waiting.Include) {
			had := periods.Matches(c.before.types, t) || c.before.waiting.Has(t)
			keeps := periods.Matches(c.after.types, t) || c.after.waiting.Has(t)
			gives := slices.ContainsFunc(w.moves(), func(m crossing) bool { return m.giver == c.after.name && m.types.Has(t) })
			if had && !keeps && !gives {
				return fmt.Errorf("internal error: %q would lose the events of %q", c.after.name, t)
			}
		}
	}
	return nil
}
