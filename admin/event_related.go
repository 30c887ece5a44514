package admin

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/insert"
)

const (
	// causationScanLimit is how far from an event its cause and its effects are looked for, in events.
	// There is no index for them.
	causationScanLimit = 10_000
	// publicIDScanLimit is how many of the newest events are searched for a public id.
	publicIDScanLimit = 100_000
)

// Around is what belongs to an event.
type Around struct {
	// Order has the events of its aggregate before and after it, and the event itself, in order.
	Order []Event
	// Cause is the event that caused it; nil: none, or it is far away.
	Cause *Event
	// Effects are the events that it caused, if they are not far away.
	Effects []Event
}

// LookAround returns what belongs to an event: up to so many events of its aggregate before it and
// after it, its cause and its effects.
func LookAround(ctx context.Context, db DB, d *Detail, before, after int) (a Around, err error) {
	defer wrapError(&err, "look around an event")
	err = withRoster(ctx, db, func(r *roster) error {
		q := r.q
		ids, err := q.Neighbours(ctx, eventsdb.NeighboursParams{ID: d.ID, Before: int64(before), After: int64(after)})
		if err != nil {
			return err
		}
		effects, err := q.EffectsOf(ctx, eventsdb.EffectsOfParams{After: d.ID, Most: causationScanLimit, PublicID: d.PublicID.String()})
		if err != nil {
			return err
		}
		cause := int64(0)
		if id := causationID(d.Payload); id != uuid.Nil {
			cause, err = findByPublicID(ctx, q, id, d.ID, causationScanLimit)
			if err != nil {
				return err
			}
		}
		all, err := r.readEvents(ctx, slices.Concat(ids, effects, []int64{cause}), false)
		if err != nil {
			return err
		}
		for _, e := range all {
			if slices.Contains(ids, e.ID) {
				a.Order = append(a.Order, e)
			}
			if slices.Contains(effects, e.ID) {
				a.Effects = append(a.Effects, e)
			}
			if e.ID == cause {
				a.Cause = &e
			}
		}
		return nil
	})
	return a, err
}

// causationID returns metadata.causation_id, if it can be the id of an event.
func causationID(payload json.RawMessage) uuid.UUID {
	envelope, _ := event.ParseEnvelope(payload)
	id, _ := uuid.Parse(envelope.Metadata.CausationID)
	return id
}

// findByPublicID returns the id of the event with a public id, among the newest below an id; 0: none.
func findByPublicID(ctx context.Context, q *eventsdb.Queries, id uuid.UUID, below, most int64) (int64, error) {
	facts, err := q.SchemaFacts(ctx)
	if err != nil {
		return 0, err
	}
	rows, err := q.TimesBelow(ctx, eventsdb.TimesBelowParams{Below: below, Most: most})
	for _, r := range rows {
		if event.PublicID(facts.Namespace, r.ID, r.OccurredAt.Time) == id {
			return r.ID, nil
		}
	}
	return 0, err
}

// Place is where [Locate] leads.
type Place struct {
	Event         int64 // 0: an aggregate
	AggregateType string
	AggregateID   uuid.UUID
}

// Locate finds what an id means: that of an event, its public id among the newest 100,000 events,
// or an aggregate, also as TYPE/ID or TYPE/KEY. It returns [ErrNotFound] if it means nothing.
func Locate(ctx context.Context, db DB, text string) (p Place, err error) {
	defer wrapError(&err, "find an id")
	text = strings.TrimSpace(text)
	if insert.CheckText(text) != nil {
		return p, ErrNotFound
	}
	if id, err := strconv.ParseInt(text, 10, 64); err == nil {
		events, err := queries(db).EventsByID(ctx, eventsdb.EventsByIDParams{Ids: []int64{id}})
		if err == nil && len(events) == 0 {
			err = ErrNotFound
		}
		return Place{Event: id}, err
	}
	err = inTransaction(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneLookups(ctx); err != nil {
			return err
		}
		candidates, err := candidatesFor(ctx, q, text)
		if err != nil {
			return err
		}
		a, found, err := firstWithEvents(ctx, q, candidates)
		if err != nil || found {
			p = Place{AggregateType: a.typ, AggregateID: a.id}
			return err
		}
		if id, parseErr := uuid.Parse(text); parseErr == nil {
			p.Event, err = findByPublicID(ctx, q, id, math.MaxInt64, publicIDScanLimit)
		}
		if err == nil && p.Event == 0 {
			err = ErrNotFound
		}
		return err
	})
	return p, err
}

// candidatesFor returns the aggregates that a search can mean. An id or a key without a type can
// belong to any type that workers have seen.
func candidatesFor(ctx context.Context, q *eventsdb.Queries, text string) ([]aggregate, error) {
	all := parseAggregateName(text)
	var types []string
	if len(all) > 0 {
		types = []string{all[0].typ}
		text = text[len(all[0].typ)+1:]
	} else {
		known, err := q.EventTypes(ctx)
		if err != nil {
			return nil, err
		}
		for _, t := range known {
			types = append(types, t.AggregateTypes...)
		}
		slices.Sort(types)
	}
	for _, t := range slices.Compact(types) {
		all = append(all, aggregate{t, event.AggregateID(t, text)})
		if id, err := uuid.Parse(text); err == nil { // also without hyphens
			all = append(all, aggregate{t, id})
		}
	}
	return slices.Compact(all), nil
}

// AddBehind adds to events which subscribers get them only after an earlier event of the aggregate:
// [List] leaves out those that do not match its filter.
func AddBehind(ctx context.Context, db DB, events []Event) (err error) {
	defer wrapError(&err, "look who is behind")
	byID := make(map[int64]*Event)
	for i := range events {
		byID[events[i].ID] = &events[i]
	}
	current, err := Read(ctx, db, slices.Collect(maps.Keys(byID)))
	for _, fresh := range current {
		e := byID[fresh.ID]
		for _, l := range fresh.LackedBy {
			if l.Behind != 0 && !slices.ContainsFunc(e.LackedBy, func(known Lack) bool { return known.Subscriber == l.Subscriber }) {
				e.LackedBy = append(e.LackedBy, l)
			}
		}
		if e.State == Published {
			e.State = fresh.State
		}
	}
	return err
}
