// Package roster writes down which groups and subscribers there are. Each worker does so when it
// takes over, and before it reads an event. A standby records the subscriptions that it would add.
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

// Program is what the replicas of a group have in common.
type Program struct {
	Group       string
	Since       time.Time // of new subscribers in a named group; zero: the first registration
	Hooked      bool      // something joins the transaction that sets published_at
	Subscribers []Subscriber
	// Received says for each of Subscribers, by type, whether it gets received events; nil: not known.
	Received []map[string]bool
}

// Subscriber is one subscriber of a program.
type Subscriber struct {
	Name     string   // as stored
	Types    []string // sorted
	Patterns []string // the types, for LIKE ANY
}

// Unwanted is the error of a dead letter whose type its subscriber has dropped. Stored rows are
// found by this text.
const Unwanted = "the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again"

// Subscribers describes the subscribers of a group, each with its event types.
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

// Lone reports whether outcomes go to the columns of events.outbox, as the specification says.
// Every other program sets bits.
func (p *Program) Lone() bool { return p.Group == "" && len(p.Subscribers) <= 1 }

// wanted lists each pattern with its subscriber.
func wanted(list []Subscriber) (w eventsdb.ClaimOwedParams) {
	for _, s := range list {
		for _, pattern := range s.Patterns {
			w.Wanting = append(w.Wanting, s.Name)
			w.WantedTypes = append(w.WantedTypes, pattern)
		}
	}
	return w
}

// stored is the roster that the database has.
type stored struct {
	groups      []eventsdb.OutboxGroup
	subscribers []eventsdb.RosterSubscribersRow
	periods     map[string][]periods.Period // of the subscribers of one group
}

func read(ctx context.Context, q *eventsdb.Queries, group string) (s stored, err error) {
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

// subscriber returns the registered subscriber with a name.
func (s stored) subscriber(name string) (eventsdb.RosterSubscribersRow, bool) {
	for _, row := range s.subscribers {
		if row.Name == name {
			return row, true
		}
	}
	return eventsdb.RosterSubscribersRow{}, false
}

// hasOwnPoller reports whether the poller of an adopted table is registered.
func (s stored) hasOwnPoller() bool {
	row, found := s.subscriber(groups.OwnPoller)
	return found && row.Types == nil
}

// group returns the zero value for a group that is not there, and for the unnamed one.
func (s stored) group(name string) (g eventsdb.OutboxGroup) {
	if i := slices.IndexFunc(s.groups, func(g eventsdb.OutboxGroup) bool { return g.Name == name }); i >= 0 {
		g = s.groups[i]
	}
	return g
}

// Check returns an error if the program cannot work beside the registered ones.
func (p *Program) Check(ctx context.Context, q *eventsdb.Queries) error {
	s, err := read(ctx, q, p.Group)
	if err != nil {
		return err
	}
	return p.conflict(s)
}

func (p *Program) conflict(s stored) error {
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
	for _, o := range s.subscribers {
		switch {
		case o.GroupName == p.Group:
		case slices.Contains(names, o.Name):
			return fmt.Errorf("another group has a subscriber %q: choose another name, or use `outbox subscriber rename`", o.Name)
		case o.Name == groups.OwnPoller && s.hasOwnPoller(): // a group with a hook must be able to replace it
		case o.GroupName == "" && p.Hooked:
			return errors.New("the unnamed group marks events as published, so only it can audit them or have OnPublished: name it with `outbox group rename '' NAME`")
		}
	}
	return nil
}

// Number returns the number of a group, and adds a group that is new.
func Number(ctx context.Context, q *eventsdb.Queries, group string) (int16, error) {
	for group != "" {
		list, err := q.RosterGroups(ctx)
		if n := (stored{groups: list}).group(group).Number; n != 0 {
			return n, nil
		}
		if err == nil {
			err = q.AddGroup(ctx, group)
		}
		if err != nil {
			return 0, fmt.Errorf("write down group %s: %w", group, err)
		}
	}
	return 0, nil
}
