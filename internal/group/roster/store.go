package roster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// readState reads the roster, and the periods of the given group.
func readState(ctx context.Context, q *eventsdb.Queries, group string) (state, error) {
	s := state{group: group, records: make(map[string]record), numbers: make(map[string]int16)}
	groupRows, err := q.RosterGroups(ctx, group)
	if err != nil {
		return s, fmt.Errorf("read the groups: %w", err)
	}
	for _, g := range groupRows {
		s.numbers[g.Name] = g.Number
		s.versions = append(s.versions, g.Versions...)
		if g.Stamps {
			s.hooked = append(s.hooked, g.Name)
		}
	}

	rows, err := q.RosterSubscribers(ctx)
	if err != nil {
		return s, fmt.Errorf("read the subscribers: %w", err)
	}
	for _, row := range rows {
		r, err := recordOf(row)
		switch {
		case r.group != group:
			s.others = append(s.others, r)
		case err != nil:
			return s, fmt.Errorf("read the subscriber %q: %w", r.name, err)
		default:
			s.records[r.name] = r
		}
	}

	bySubscriber, err := periods.Read(ctx, q, group)
	for name, list := range bySubscriber {
		r := s.find(name)
		r.periods = list
		r.waiting = list[len(list)-1].Waiting()
		s.records[name] = r
	}
	return s.withValidLinks(), err
}

func recordOf(row eventsdb.RosterSubscribersRow) (record, error) {
	r := record{
		name:          row.Name,
		group:         row.GroupName,
		status:        missing,
		types:         row.Types,
		knownTypes:    row.KnownTypes,
		formerNames:   row.FormerNames,
		registration:  row.Registration,
		rowReader:     row.RowReader,
		needsBackfill: row.NeedsBackfill,
		needsClaim:    row.Claims,
	}
	if !row.Missing {
		r.status = active
		r.activeTypes = row.Types
	}
	err := errors.Join(json.Unmarshal(row.Received, &r.received), json.Unmarshal(row.Links, &r.links))
	return r, err
}

// saveTypes writes a subscriber's types and settings, which makes it active. A trigger begins a
// period if the types have changed, and saveTypes sets what waits in it.
func (e Editor) saveTypes(ctx context.Context, r record, beginBackfill bool) error {
	received, _ := json.Marshal(r.received) // A map of booleans always marshals.
	err := e.Queries.SaveSubscriber(ctx, eventsdb.SaveSubscriberParams{
		Name:          r.name,
		Types:         r.types,
		Patterns:      periods.Patterns(r.types),
		Received:      received,
		BeginBackfill: beginBackfill,
	})
	if err != nil {
		return err
	}
	return e.Queries.SetLastPeriodTypes(ctx, eventsdb.SetLastPeriodTypesParams{
		Subscriber: r.name,
		Served:     periods.Union(r.types, r.waiting.Exclude),
		Awaited:    r.waiting.Include,
	})
}

func (e Editor) saveLineage(ctx context.Context, r record) error {
	links, _ := json.Marshal(append([]link{}, r.links...)) // Strings and booleans always marshal.
	return e.Queries.SaveLineage(ctx, eventsdb.SaveLineageParams{
		Name:        r.name,
		KnownTypes:  r.knownTypes,
		FormerNames: r.formerNames,
		Links:       links,
	})
}
