// Package roster maintains the roster: the groups and subscribers that are registered in the
// database. A worker registers its subscribers each time it takes ownership, before it reads any
// event. A standby, which is waiting for ownership, only records the subscriptions that it would
// add.
//
// The package uses these terms:
//
//   - A program is the configuration that the replicas of one group share. See [Program].
//   - The unnamed group consists of the workers that set no group name.
//   - An owed row, in events.outbox_owed, is a retry, dead letter or replay of one subscriber.
//   - A lone subscriber is the only subscriber of the unnamed group. Its failures are stored in the
//     columns of events.outbox instead of in owed rows.
//   - A missing subscriber is registered, but its group has since started without it.
//   - A period is a time during which workers skipped events that wait for another release.
//   - A registration is the fencing token of a group's subscriptions. Outcomes and receipts count
//     only under the registration under which their events were fetched.
//
// [Program.plan] decides what a release means, and [reassign] who owes an event after a move. Both
// are pure. [takeover.step] applies their results.
package roster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/schema"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Program is the configuration that all replicas of a group share.
type Program struct {
	Group string
	// Since is the start time for new subscribers of a named group. Zero means the time of the
	// first registration.
	Since time.Time
	// BeginNow makes new subscribers skip the events from before their first replica was ready.
	BeginNow bool
	// Hooked is true if the audit or OnPublished runs in the transaction that sets published_at.
	Hooked      bool
	Subscribers []Subscriber
	// Received has one map per element of Subscribers. It states, by event type, whether the
	// subscriber gets the events that an inbox received from other services. Nil means unknown.
	Received []map[string]bool
}

// Subscriber is one subscriber of a program.
type Subscriber struct {
	Name        string   // the name in the database, including the group prefix
	Types       []string // the subscribed event types, sorted
	Patterns    []string // the same types as SQL LIKE patterns
	FormerNames []string // the names in earlier releases, without the group prefix
}

// Unwanted is the error text of a dead letter whose subscriber has stopped subscribing to its type.
// Do not change it: queries find existing rows by this text.
const Unwanted = "the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again"

// Subscribers builds a group's list of subscribers. types[i] holds the event types of names[i].
func Subscribers(group string, names []string, types [][]string, formerNames map[string][]string) []Subscriber {
	list := make([]Subscriber, len(names))
	for i, name := range names {
		s := Subscriber{Name: groups.Stored(group, name), Types: append([]string{}, types[i]...)}
		for _, former := range formerNames[name] {
			s.FormerNames = append(s.FormerNames, groups.Local(group, former)) // Commands show it with the group.
		}
		slices.Sort(s.Types)
		s.Patterns = periods.Patterns(s.Types)
		list[i] = s
	}
	return list
}

// Names returns the stored names of the subscribers.
func (p *Program) Names() []string {
	names := []string{}
	for _, s := range p.Subscribers {
		names = append(names, s.Name)
	}
	return names
}

// subscriber returns the program's subscriber with the given stored name.
func (p *Program) subscriber(name string) (Subscriber, bool) {
	for _, sub := range p.Subscribers {
		if sub.Name == name {
			return sub, true
		}
	}
	return Subscriber{}, false
}

// Lone reports whether the program is the unnamed group with at most one subscriber. Such a program
// writes outcomes to the columns of events.outbox. All others set bits in events.outbox_mark.
func (p *Program) Lone() bool { return p.Group == "" && len(p.Subscribers) <= 1 }

// flattenPatterns returns every (subscriber, pattern) pair, as two parallel arrays for a query.
func flattenPatterns(list []Subscriber) (w eventsdb.ClaimOwedParams) {
	for _, s := range list {
		for _, pattern := range s.Patterns {
			w.Wanting = append(w.Wanting, s.Name)
			w.WantedTypes = append(w.WantedTypes, pattern)
		}
	}
	return w
}

// Check returns an error if the program conflicts with the registered groups or subscribers, or
// if the role could not apply its moves and renames.
func (p *Program) Check(ctx context.Context, q *eventsdb.Queries) error {
	s, err := readSnapshot(ctx, q, p.Group)
	if err != nil {
		return err
	}
	if err := p.conflict(s); err != nil || p.plan(s).isEmpty() {
		return err
	}
	allowed, err := q.MayMove(ctx)
	if err == nil && !allowed {
		return errors.New("this release moves a type or renames a subscriber, and the role lacks privileges for that: run the worker's grants in docs/roles.md")
	}
	return err
}

func (p *Program) conflict(s snapshot) error {
	if p.Group != "" && len(p.Subscribers) == 0 {
		return fmt.Errorf("group %s has no subscriber", p.Group)
	}
	for _, g := range s.groups {
		switch {
		case !g.Stamps || g.Name == p.Group:
		case p.Group == "":
			return fmt.Errorf("group %s audits events or has OnPublished, so no worker without a group may mark them as published: give this one a group", g.Name)
		case p.Hooked:
			return fmt.Errorf("group %s audits events or has OnPublished, and only one group can: start one of the two without", g.Name)
		}
	}

	names := p.Names()
	for _, other := range s.subscribers {
		switch {
		case other.GroupName == p.Group:
		case slices.Contains(names, other.Name):
			return fmt.Errorf("another group has a subscriber %q: choose another name, or use `outbox subscriber rename`", other.Name)
		case other.Name == groups.OwnPoller && s.hasOwnPoller():
		// This is no conflict, because a group with a hook must be able to replace that poller.
		case other.GroupName == "" && p.Hooked:
			return errors.New("the unnamed group marks events as published, so only it can audit them or have OnPublished: name it with `outbox group rename '' NAME`")
		}
	}
	return nil
}

// Number returns the number of a group, and registers the group if it is new. The unnamed group has
// number 0. Number fails during a restore, so that the worker takes no lock.
func Number(ctx context.Context, q *eventsdb.Queries, group string) (int16, error) {
	if err := schema.CheckRestored(ctx, q); err != nil {
		return 0, err
	}
	if group == "" {
		return 0, nil
	}
	// AddGroup does nothing if another worker has just taken the name or the number, so repeat
	// until the group appears.
	for {
		list, err := q.RosterGroups(ctx)
		s := snapshot{groups: list}
		if n := s.group(group).Number; n != 0 {
			return n, nil
		}
		if err == nil {
			err = q.AddGroup(ctx, group)
		}
		if err != nil {
			return 0, fmt.Errorf("register group %s: %w", group, err)
		}
	}
}
