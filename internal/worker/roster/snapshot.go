package roster

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/periods"
)

// snapshot is the roster as it was read from the database.
type snapshot struct {
	groups      []eventsdb.OutboxGroup
	subscribers []eventsdb.RosterSubscribersRow
	periods     map[string][]periods.Period // by subscriber
}

// readSnapshot reads the whole roster, and the periods of the given groups.
func readSnapshot(ctx context.Context, q *eventsdb.Queries, groupNames ...string) (s snapshot, err error) {
	s.groups, err = q.RosterGroups(ctx)
	if err != nil {
		return s, fmt.Errorf("read the groups: %w", err)
	}
	s.subscribers, err = q.RosterSubscribers(ctx)
	if err != nil {
		return s, fmt.Errorf("read the subscribers: %w", err)
	}
	s.periods = make(map[string][]periods.Period)
	for _, group := range groupNames {
		bySubscriber, err := periods.Read(ctx, q, group)
		if err != nil {
			return s, err
		}
		maps.Copy(s.periods, bySubscriber)
	}
	return s, nil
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

func (s snapshot) has(name string) bool {
	_, registered := s.subscriber(name)
	return registered
}

func (s snapshot) ofGroup(group string) []eventsdb.RosterSubscribersRow {
	return slices.DeleteFunc(slices.Clone(s.subscribers), func(row eventsdb.RosterSubscribersRow) bool {
		return row.GroupName != group
	})
}

// registration returns the fencing token that all running subscribers of a group have, or 0.
func (s snapshot) registration(group string) (token int64) {
	for _, row := range s.ofGroup(group) {
		switch {
		case row.Missing:
		case row.Registration == 0, token != 0 && row.Registration != token:
			return 0
		default:
			token = row.Registration
		}
	}
	return token
}

// lastPeriod returns a subscriber's current period, or the zero value.
func (s snapshot) lastPeriod(name string) periods.Period {
	if list := s.periods[name]; len(list) > 0 {
		return list[len(list)-1]
	}
	return periods.Period{}
}

// waitsFor reports whether events of the given types can wait in a subscriber's periods.
func (s snapshot) waitsFor(name string, types []string) bool {
	return slices.ContainsFunc(s.periods[name], func(p periods.Period) bool { return p.HasEventsFor(types) })
}

// heirsOf returns the subscribers to whom the failures in the columns of events.outbox belong, with
// their patterns narrowed to the given types.
func (s snapshot) heirsOf(types []string) (heirs []Subscriber) {
	for _, row := range s.ofGroup("") {
		if own := periods.Intersect(row.Types, types); len(own) > 0 && !row.Missing {
			heirs = append(heirs, Subscriber{Name: row.Name, Patterns: periods.Patterns(own)})
		}
	}
	return heirs
}
