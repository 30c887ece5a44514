package status

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Scheduled counts the events that are scheduled for later. Counting stops above [ProblemsAtMost].
type Scheduled struct {
	// Readable is false if the role has no SELECT privilege on events.outbox_scheduled. The other
	// fields are then zero.
	Readable bool
	// Events counts all scheduled events.
	Events states.Number
	// Overdue counts the events that are overdue, as defined in [inspect.ScheduledEvent].
	Overdue states.Number
	// FirstDue is the earliest due time, or zero if no event is scheduled.
	FirstDue time.Time

	sampleError string // the error of one rejected event, or ""
}

func CountScheduled(ctx context.Context, q *eventsdb.Queries, now time.Time) (s Scheduled, err error) {
	defer errtext.Wrap(&err, "count the scheduled events")
	s.Readable, err = q.ScheduledReadable(ctx)
	if !s.Readable {
		return s, err
	}

	const bound = ProblemsAtMost + 1
	waiting, err := q.CountScheduled(ctx, eventsdb.CountScheduledParams{OverdueBefore: inspect.OverdueBefore(now), Bound: bound})
	if err != nil || waiting.Scanned == 0 {
		return s, err
	}
	refused, err := q.CountRefusedScheduled(ctx, bound)
	if err != nil {
		return s, err
	}

	number := func(n int64) states.Number { return states.Number{N: min(n, bound), AtLeast: n >= bound} }
	s.Events = number(waiting.Events + refused.Events)
	s.Overdue = number(waiting.Overdue + refused.Events)
	first := states.EventTime{At: pgvalue.FiniteOrZero(waiting.FirstDueAt)}
	first.KeepEarlier(0, pgvalue.FiniteOrZero(refused.FirstDueAt))
	s.FirstDue = first.At
	s.sampleError = refused.Error
	return s, nil
}
