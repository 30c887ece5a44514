// Package scheduled moves scheduled events into events.outbox when they are due. Each batch is one
// statement, so any number of movers can run concurrently, even behind a transaction pooler. Only
// the database's clock decides when an event is due.
package scheduled

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgjson"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

const (
	// pollInterval is how often a mover polls, since scheduling an event sends no NOTIFY. It is
	// just under a second, because pgxpool pings a connection that has been idle for longer, and
	// the ping would cost another transaction.
	pollInterval = 980 * time.Millisecond
	// minSleep is the shortest wait between polls. It lets events that are due in quick succession
	// share a transaction.
	minSleep = 10 * time.Millisecond
	// batchSize is the maximum number of events that one call of events.outbox_move_due moves.
	batchSize = 1000
	// batchTimeout limits the wait on an unresponsive connection.
	batchTimeout = 30 * time.Second
	// failuresToLog is the number of consecutive failures that triggers a warning. A single failure
	// may just be a stale pool connection.
	failuresToLog = 2
)

// Mover moves due events. Only DB is required.
type Mover struct {
	DB   eventsdb.DBTX // a pool
	Wake func()        // called after each batch that has moved events
	Log  zerolog.Logger

	refusals repeats.Log
	size     pagesize.Limit
}

// Result is the outcome of [Mover.MoveDue].
type Result struct {
	Moved int
	// Refused counts the events that events.outbox rejected. They are retried later.
	Refused int
	// NextDue is when the next event is due by the database's clock, or zero if none is scheduled.
	// It is the current time if a transaction has locked a due event to cancel or replace it.
	NextDue time.Time

	sleep time.Duration // the time until the next poll
}

// MoveDue moves all events that are due, and waits for those that another mover is moving.
func (m *Mover) MoveDue(ctx context.Context) (Result, error) {
	return m.moveDue(ctx, math.MaxInt64)
}

// moveDue is [Mover.MoveDue], but may ignore a next event that is due in more than so many seconds.
func (m *Mover) moveDue(ctx context.Context, seconds int64) (Result, error) {
	r := Result{sleep: pollInterval}
	for {
		batch, err := m.moveBatch(ctx, seconds)
		smaller := m.size.Record(err)
		// Retry with a smaller batch only if the server reported the timeout. Without a response,
		// the server may be down.
		if smaller && ctx.Err() == nil && errtext.SQLState(err) != "" {
			continue
		}
		if err != nil {
			return r, fmt.Errorf("move scheduled events: %w", err)
		}
		r.Moved += int(batch.Moved)
		r.Refused += int(batch.Refused)
		if batch.More && batch.Moved+batch.Refused > 0 {
			continue
		}

		if batch.NextAt.Valid {
			r.NextDue = batch.NextAt.Time.UTC()
			r.sleep = min(max(r.NextDue.Sub(batch.Now.Time), minSleep), pollInterval)
		}
		if batch.More {
			r.NextDue = batch.Now.Time.UTC()
		}
		return r, nil
	}
}

// movedBatch is the result of the query MoveDue.
type movedBatch struct {
	Moved, Refused  int32
	More, Restoring bool
	NextAt          pgjson.Time `json:"next_at"`
	Now             pgjson.Time
}

func (m *Mover) moveBatch(ctx context.Context, seconds int64) (batch movedBatch, err error) {
	ctx, cancel := context.WithTimeout(ctx, batchTimeout)
	defer cancel()
	p := eventsdb.MoveDueParams{Most: int32(m.size.Next(batchSize)), Seconds: seconds}
	news, err := eventsdb.New(pgsession.Statements(m.DB)).MoveDue(ctx, p)
	if err == nil {
		err = pgjson.Update(&batch, news...)
	}
	if err != nil {
		return batch, err
	}
	if batch.Restoring {
		return batch, schema.ErrRestoring
	}
	if batch.Moved > 0 && m.Wake != nil {
		m.Wake()
	}
	const refused = "scheduled_refused: events.outbox rejects scheduled events; `outbox scheduled list --overdue` says why"
	if batch.Refused > 0 {
		repeated := m.refusals.Lately(refused, time.Now())
		if !repeated {
			m.Log.Error().Int32("events", batch.Refused).Msg(refused)
		}
	}
	return batch, nil
}

// Run moves events as they become due, until ctx ends. It polls only while active returns true.
func (m *Mover) Run(ctx context.Context, active func() bool) {
	failures := 0
	for wait := time.Duration(0); pause.For(ctx, wait) == nil; {
		wait = pollInterval
		if !active() {
			continue
		}
		r, err := m.moveDue(ctx, int64(math.Ceil(pollInterval.Seconds())))
		if err != nil {
			failures++
			if failures == failuresToLog && ctx.Err() == nil {
				m.Log.Warn().Str("error", errtext.Line(err)).Msg("scheduled_stalled: scheduled events wait until they can be moved")
			}
			continue
		}
		if failures >= failuresToLog {
			m.Log.Info().Msg("scheduled_recovered")
		}
		wait = r.sleep
		failures = 0
	}
}
