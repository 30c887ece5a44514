package inspect

import (
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/publish/validate"
)

const (
	// causationScanLimit is how many events before an event are searched for its cause, and how
	// many after it for its effects. Causation ids have no index.
	causationScanLimit = 10_000
	// publicIDScanLimit is how many of the newest events [Locate] searches for a public id.
	publicIDScanLimit = 100_000
)

// Around holds the events that are related to one event. [LookAround] returns it.
type Around struct {
	// Order holds the event and its neighbours in the same aggregate, sorted by id.
	Order []states.Event
	// Cause is the event named by this event's causation id. It is nil if there is no such event
	// among the 10,000 preceding ones.
	Cause *states.Event
	// Effects holds the events that name this event as their cause. At most the 10,000 following
	// events are searched.
	Effects []states.Event
}

// LookAround returns the events related to d: its neighbours in the aggregate, its cause and its
// effects. before and after limit the number of earlier and later neighbours.
func LookAround(ctx context.Context, db transaction.DB, d *Detail, before, after int) (a Around, err error) {
	defer errtext.Wrap(&err, "read related events")
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		q := r.Queries
		ids, err := q.Neighbours(ctx, eventsdb.NeighboursParams{ID: d.ID, Before: int64(before), After: int64(after)})
		if err != nil {
			return err
		}
		effects, err := q.EffectsOf(ctx, eventsdb.EffectsOfParams{
			After:    d.ID,
			Most:     causationScanLimit,
			PublicID: d.PublicID.String(),
		})
		if err != nil {
			return err
		}
		var cause int64
		if id := causationID(d.Payload); id != uuid.Nil {
			cause, err = findByPublicID(ctx, q, id, d.ID, causationScanLimit)
			if err != nil {
				return err
			}
		}

		all, err := readEvents(ctx, r, slices.Concat(ids, effects, []int64{cause}))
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

// causationID returns the payload's metadata.causation_id, or uuid.Nil if that is not a UUID.
func causationID(payload json.RawMessage) uuid.UUID {
	envelope, _ := event.ParseEnvelope(payload)
	id, _ := uuid.Parse(envelope.Metadata.CausationID)
	return id
}

// findByPublicID returns the row id of the event with the given public id, or 0. Public ids are not
// stored, so it computes them for up to limit events with a row id < below, newest first.
func findByPublicID(ctx context.Context, q *eventsdb.Queries, id uuid.UUID, below, limit int64) (int64, error) {
	facts, err := q.SchemaFacts(ctx)
	if err != nil {
		return 0, err
	}
	rows, err := q.TimesBelow(ctx, eventsdb.TimesBelowParams{Below: below, Most: limit})
	for _, r := range rows {
		firstID := r.ID
		if r.Renumbered != nil {
			firstID = event.ParseRenumbering(r.Renumbered).FirstID(r.ID)
		}
		if event.PublicID(facts.Namespace, firstID, r.OccurredAt.Time) == id {
			return r.ID, nil
		}
	}
	return 0, err
}

// Place is the result of [Locate]: either an event or an aggregate.
type Place struct {
	// Event is the id of the event, or 0 if the result is an aggregate.
	Event int64
	// AggregateType and AggregateID identify the aggregate. They are set only if Event is 0.
	AggregateType string
	AggregateID   uuid.UUID
}

// Locate resolves an identifier that a person has entered. text can be an event id, the public id
// of one of the newest 100,000 events, or an aggregate's id or key, with or without the prefix
// TYPE/. An integer is read as an event id, so a numeric key needs the prefix. Locate returns
// [ErrNotFound] if nothing matches.
func Locate(ctx context.Context, db transaction.DB, text string) (p Place, err error) {
	defer errtext.Wrap(&err, "find an id")
	text = strings.TrimSpace(text)
	if validate.Text(text) != nil {
		return p, ErrNotFound
	}
	if id, err := strconv.ParseInt(text, 10, 64); err == nil {
		events, err := transaction.Queries(db).EventsByID(ctx, eventsdb.EventsByIDParams{Ids: []int64{id}})
		if err == nil && len(events) == 0 {
			err = ErrNotFound
		}
		return Place{Event: id}, err
	}

	err = transaction.Write(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneLookups(ctx); err != nil {
			return err
		}
		candidates, err := candidatesFor(ctx, q, text)
		if err != nil {
			return err
		}
		a, found, err := aggregate.FirstWithEvents(ctx, q, candidates)
		if err != nil || found {
			p = Place{AggregateType: a.Type, AggregateID: a.ID}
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

// candidatesFor returns the aggregates that text can refer to. A key without a type is tried with
// every aggregate type that workers have seen, and an id also with those in the table.
func candidatesFor(ctx context.Context, q *eventsdb.Queries, text string) ([]aggregate.Ref, error) {
	all := aggregate.ParseName(text)
	var types []string
	if len(all) > 0 {
		types = []string{all[0].Type}
		text = text[len(all[0].Type)+1:]
	} else {
		known, err := q.EventTypes(ctx)
		if err != nil {
			return nil, err
		}
		for _, t := range known {
			types = append(types, t.AggregateTypes...)
		}
		if id, err := uuid.Parse(text); err == nil {
			stored, err := q.TypesOfAggregateID(ctx, id)
			if err != nil {
				return nil, err
			}
			types = append(types, stored...)
		}
		slices.Sort(types)
	}

	for _, t := range slices.Compact(types) {
		all = append(all, aggregate.Ref{Type: t, ID: event.AggregateID(t, text)})
		// uuid.Parse also accepts other spellings of a UUID, such as one without hyphens.
		if id, err := uuid.Parse(text); err == nil {
			all = append(all, aggregate.Ref{Type: t, ID: id})
		}
	}
	return slices.Compact(all), nil
}
