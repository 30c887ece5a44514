package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
)

// overdueAfter is how late a scheduled event is when it counts as overdue. Workers poll each
// second.
const overdueAfter = 5 * time.Second

// ScheduledEvent is an event that waits for its time.
type ScheduledEvent struct {
	Key           string    `json:"key"`
	DueAt         time.Time `json:"due_at"`
	ScheduledAt   time.Time `json:"scheduled_at"`
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	AggregateKey  string    `json:"aggregate_key,omitempty"` // the publisher's own, if it gave one
	EventType     string    `json:"event_type"`
	// Overdue says that the event is more than five seconds late, or was refused.
	Overdue bool `json:"overdue"`
	// LastError is why events.outbox refused the event, and RetryAt is the time of the next attempt.
	LastError string     `json:"last_error"`
	RetryAt   *time.Time `json:"retry_at"`
}

// Aggregate returns TYPE/KEY, or TYPE/ID if the publisher gave no key.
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
		Overdue:       r.RetryAt.Valid || r.DueAt.Time.Before(overdueBefore(now).Time),
		LastError:     r.LastError,
		RetryAt:       finiteOrNil(r.RetryAt),
	}
}

const defaultScheduledLimit = 100

// ScheduledFilter chooses scheduled events. The zero value chooses the first 100.
type ScheduledFilter struct {
	KeyPrefix string
	Overdue   bool // only those
	Limit     int
}

// ListScheduled returns scheduled events, the earliest first.
func ListScheduled(ctx context.Context, db DB, f ScheduledFilter) (events []ScheduledEvent, err error) {
	defer wrapError(&err, "list the scheduled events")
	err = inSnapshot(ctx, db, func(tx pgx.Tx) error {
		q := queries(tx)
		server, err := q.ServerState(ctx)
		if err != nil {
			return err
		}
		before := overdueBefore(server.Now.Time)
		p := eventsdb.ListScheduledParams{Prefix: f.KeyPrefix, Bound: int64(cmp.Or(f.Limit, defaultScheduledLimit)), DueBefore: before}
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

// CancelScheduled deletes scheduled events, and returns the keys of those that were still waiting.
func CancelScheduled(ctx context.Context, db DB, keys ...string) (cancelled []string, err error) {
	defer wrapError(&err, "cancel scheduled events")
	err = inTransaction(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
			return err
		}
		cancelled, err = q.CancelScheduled(ctx, keys)
		return err
	})
	if err != nil {
		return nil, err
	}
	return cancelled, nil
}

// Scheduled counts the events for later, of all groups. Counting stops above [ProblemsAtMost].
type Scheduled struct {
	// Readable is false if the role lacks SELECT on events.outbox_scheduled. Nothing is counted then.
	Readable bool
	Events   Number
	Overdue  Number    // see [ScheduledEvent]
	FirstDue time.Time // zero: there is no event

	sampleError string // one of the errors
}

func overdueBefore(now time.Time) pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: now.Add(-overdueAfter), Valid: true}
}

func countScheduled(ctx context.Context, q *eventsdb.Queries, now time.Time) (s Scheduled, err error) {
	defer wrapError(&err, "count the scheduled events")
	s.Readable, err = q.ScheduledReadable(ctx)
	if !s.Readable {
		return s, err
	}
	const bound = ProblemsAtMost + 1
	waiting, err := q.CountScheduled(ctx, eventsdb.CountScheduledParams{OverdueBefore: overdueBefore(now), Bound: bound})
	if err != nil {
		return s, err
	}
	refused, err := q.CountRefusedScheduled(ctx, bound)
	if err != nil {
		return s, err
	}
	number := func(n int64) Number { return Number{min(n, bound), n >= bound} }
	s.Events, s.Overdue = number(waiting.Events+refused.Events), number(waiting.Overdue+refused.Events)
	first := eventTime{at: finiteOrZero(waiting.FirstDueAt)}
	first.keepEarlier(0, finiteOrZero(refused.FirstDueAt))
	s.FirstDue = first.at
	s.sampleError = refused.Error
	return s, nil
}

// overdueProblems are the scheduled events that should have been published.
func (o *Overview) overdueProblems() []Problem {
	s := o.Scheduled
	if s.Overdue.N == 0 {
		return nil
	}
	p := Problem{
		Kind: ProblemOverdue, Events: s.Overdue.N, Title: s.Overdue.Of("scheduled event") + " overdue",
		Text:     fmt.Sprintf("The first was due %s ago. ", words.Duration(o.At.Sub(s.FirstDue))),
		Remedies: []Remedy{{"To see them", "outbox scheduled list --overdue"}},
	}
	p.setHolds(s.Overdue)
	switch {
	case s.sampleError != "":
		p.Text += "A constraint or a trigger of events.outbox refuses events. Workers try those again within five minutes."
		p.Errors = []ErrorCount{{Text: oneLine(s.sampleError)}}
	case len(o.Workers.Owners) == 0:
		p.Text += "The next worker that runs publishes them."
	default:
		p.Text += "Workers from before schema 17 publish none. Newer ones log scheduled_stalled if they cannot, and skip events that an open transaction has cancelled."
	}
	return []Problem{p}
}
