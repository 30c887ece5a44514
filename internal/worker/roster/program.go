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
//   - A period is a time during which workers skipped events that a standby subscribes to.
package roster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Program is the configuration that all replicas of a group share.
type Program struct {
	Group string
	// Since is the start time for new subscribers of a named group. Zero means the time of the
	// first registration.
	Since time.Time
	// Hooked is true if the audit or OnPublished runs in the transaction that sets published_at.
	Hooked      bool
	Subscribers []Subscriber
	// Received has one map per element of Subscribers. It states, by event type, whether the
	// subscriber gets the events that an inbox received from other services. Nil means unknown.
	Received []map[string]bool
}

// Subscriber is one subscriber of a program.
type Subscriber struct {
	Name     string   // the name in the database, including the group prefix
	Types    []string // the subscribed event types, sorted
	Patterns []string // the same types as SQL LIKE patterns
}

// Unwanted is the error text of a dead letter whose subscriber has stopped subscribing to its type.
// Do not change it: queries find existing rows by this text.
const Unwanted = "the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again"

// Subscribers builds a group's list of subscribers. types[i] holds the event types of names[i].
func Subscribers(group string, names []string, types [][]string) []Subscriber {
	list := make([]Subscriber, len(names))
	for i, name := range names {
		s := Subscriber{Name: groups.Stored(group, name), Types: append([]string{}, types[i]...)}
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

// snapshot is the roster as it was read from the database.
type snapshot struct {
	groups      []eventsdb.OutboxGroup
	subscribers []eventsdb.RosterSubscribersRow
	periods     map[string][]periods.Period // one group's periods, by subscriber
}

func readSnapshot(ctx context.Context, q *eventsdb.Queries, group string) (s snapshot, err error) {
	s.groups, err = q.RosterGroups(ctx)
	if err != nil {
		return s, fmt.Errorf("read the groups: %w", err)
	}
	s.subscribers, err = q.RosterSubscribers(ctx)
	if err != nil {
		return s, fmt.Errorf("read the subscribers: %w", err)
	}
	s.periods, err = periods.Read(ctx, q, group)
	return s, err
}

// subscriber returns the registered subscriber with the given name.
func (s snapshot) subscriber(name string) (eventsdb.RosterSubscribersRow, bool) {
	for _, row := range s.subscribers {
		if row.Name == name {
			return row, true
		}
	}
	return eventsdb.RosterSubscribersRow{}, false
}

// hasOwnPoller reports whether the roster contains the placeholder for the service's own poller,
// which delivered the events before Outbox adopted the table.
func (s snapshot) hasOwnPoller() bool {
	row, found := s.subscriber(groups.OwnPoller)
	return found && row.Types == nil
}

// group returns the named group's row. It returns the zero value for an unknown group, and for the
// unnamed group.
func (s snapshot) group(name string) (g eventsdb.OutboxGroup) {
	if i := slices.IndexFunc(s.groups, func(g eventsdb.OutboxGroup) bool { return g.Name == name }); i >= 0 {
		g = s.groups[i]
	}
	return g
}

// Check returns an error if the program conflicts with the registered groups or subscribers.
func (p *Program) Check(ctx context.Context, q *eventsdb.Queries) error {
	s, err := readSnapshot(ctx, q, p.Group)
	if err != nil {
		return err
	}
	return p.conflict(s)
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
// number 0.
func Number(ctx context.Context, q *eventsdb.Queries, group string) (int16, error) {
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
