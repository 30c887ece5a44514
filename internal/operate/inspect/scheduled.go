package inspect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// overdueAfter is how late a scheduled event may be before it counts as overdue. Workers poll for
// due events every second.
const overdueAfter = 5 * time.Second

// ScheduledEvent is an event that waits in events.outbox_scheduled. A worker moves it to the outbox
// when it is due.
type ScheduledEvent struct {
	// Key is the unique name under which the event was scheduled.
	Key string `json:"key"`
	// DueAt is when the event is to be published.
	DueAt time.Time `json:"due_at"`
	// ScheduledAt is when the event was scheduled, or last rescheduled.
	ScheduledAt time.Time `json:"scheduled_at"`
	// AggregateType, AggregateID, AggregateKey and EventType are as in [states.Event].
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	AggregateKey  string    `json:"aggregate_key,omitempty"`
	EventType     string    `json:"event_type"`
	// Overdue is true if the event is more than five seconds late, or events.outbox has rejected
	// it.
	Overdue bool `json:"overdue"`
	// LastError is the error with which events.outbox rejected the event, if it did.
	LastError string `json:"last_error"`
	// RetryAt is the time of the next attempt after a rejection, or nil.
	RetryAt *time.Time `json:"retry_at"`
}

// Aggregate returns the name of the event's aggregate: TYPE/KEY, or TYPE/ID if the publisher gave
// no key.
func (e ScheduledEvent) Aggregate() string {
	return e.AggregateType + "/" + cmp.Or(e.AggregateKey, e.AggregateID.String())
}

func scheduledEventOf(r eventsdb.ListScheduledRow, now time.Time) ScheduledEvent {
	return ScheduledEvent{
		Key:           r.Key,
		DueAt:         r.DueAt.Time.UTC(),
		ScheduledAt:   r.ScheduledAt.Time.UTC(),
		AggregateType: r.AggregateType,
		AggregateID:   r.AggregateID,
		AggregateKey:  event.OwnKey(r.AggregateType, r.AggregateID, r.AggregateKey),
		EventType:     r.EventType,
		Overdue:       r.RetryAt.Valid || r.DueAt.Time.Before(OverdueBefore(now).Time),
		LastError:     r.LastError,
		RetryAt:       pgvalue.FiniteOrNil(r.RetryAt),
	}
}

const defaultScheduledLimit = 100

// ScheduledFilter selects scheduled events. The zero value selects the first 100.
type ScheduledFilter struct {
	// KeyPrefix selects the events whose key starts with this text.
	KeyPrefix string
	// Overdue selects only the overdue events.
	Overdue bool
	// Limit is the maximum number of events to return. Defaults to 100.
	Limit int
}

// ListScheduled returns the scheduled events that match f, earliest first. To page through many
// events, use [PageScheduled].
func ListScheduled(ctx context.Context, db transaction.DB, f ScheduledFilter) (events []ScheduledEvent, err error) {
	defer errtext.Wrap(&err, "list the scheduled events")
	err = transaction.Snapshot(ctx, db, func(q *eventsdb.Queries) error {
		server, err := q.ServerState(ctx)
		if err != nil {
			return err
		}
		before := OverdueBefore(server.Now.Time)
		p := eventsdb.ListScheduledParams{
			Prefix:    f.KeyPrefix,
			Bound:     int64(cmp.Or(f.Limit, defaultScheduledLimit)),
			DueBefore: before,
		}
		if !f.Overdue {
			p.DueBefore.InfinityModifier = pgtype.Infinity
		}
		rows, err := q.ListScheduled(ctx, p)
		events = make([]ScheduledEvent, len(rows))
		for i, r := range rows {
			events[i] = scheduledEventOf(r, server.Now.Time)
		}
		return err
	})
	return events, err
}

// OverdueBefore returns the cutoff time: events that were due before it are overdue.
func OverdueBefore(now time.Time) pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: now.Add(-overdueAfter), Valid: true}
}

var (
	// ErrNotScheduled is returned if no event is scheduled under the given key.
	ErrNotScheduled = errors.New("no event is scheduled under this key")
	// ErrRescheduled is returned by actions.CancelScheduledEvent if another event has replaced the one
	// to cancel.
	ErrRescheduled = errors.New("the event was rescheduled")
)

// ShowScheduled returns the event that is scheduled under key, or [ErrNotScheduled]. It reads the
// event's payload only if withPayload is set.
func ShowScheduled(
	ctx context.Context, db transaction.DB, key string, withPayload bool,
) (e ScheduledEvent, payload json.RawMessage, err error) {
	defer errtext.Wrap(&err, "show a scheduled event")
	err = transaction.Read(ctx, db, func(q *eventsdb.Queries) error {
		now, err := beginScheduledLookup(ctx, q)
		if err != nil {
			return err
		}
		events, err := readScheduled(ctx, q, []string{key}, now)
		if err != nil {
			return err
		}
		if len(events) == 0 {
			return ErrNotScheduled
		}
		e = events[0]
		if withPayload {
			payload, err = q.ScheduledPayload(ctx, key)
		}
		return err
	})
	return e, payload, err
}

// FindScheduled returns the keys of the scheduled events that have the type and the aggregate of f,
// earliest first. It ignores the other fields of f, and reads the whole schedule.
func FindScheduled(ctx context.Context, db transaction.DB, f Filter) (keys []string, err error) {
	defer errtext.Wrap(&err, "find scheduled events")
	q := transaction.Queries(db)
	readable, err := q.ScheduledReadable(ctx)
	if err != nil || !readable {
		return nil, err
	}
	rows, err := q.ScheduledOfType(ctx, f.EventType)
	for _, row := range rows {
		if f.MatchesAggregate(row.AggregateType, row.AggregateID) {
			keys = append(keys, row.Key)
		}
	}
	return keys, err
}
