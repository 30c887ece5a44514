// Package scheduled moves events for later into the outbox when they are due. Each batch is one
// statement, so any number of movers can work side by side, also behind a transaction pooler. Only
// the database's clock decides what is due.
package scheduled

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// pollInterval is how soon a mover learns of a new event. Scheduling sends no NOTIFY. After a
	// whole second, pgxpool would ping the connection first, which is another transaction.
	pollInterval = 980 * time.Millisecond
	// leastPause lets events that are due in quick succession share a transaction.
	leastPause = 10 * time.Millisecond
	// batchSize is the most that events.outbox_move_due moves at once.
	batchSize = 1000
	// batchTimeout ends the wait on a silent connection.
	batchTimeout = 30 * time.Second
	// failuresToLog leaves out a single failure, such as that of a stale connection of the pool.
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
	// Refused counts the events that events.outbox did not let in. They are tried again later.
	Refused int
	// NextDue is when there is more to move, by the database's clock; zero: nothing is scheduled.
	// It is now if a transaction has locked a due event, to cancel or replace it.
	NextDue time.Time

	pause time.Duration // until the next look
}

// MoveDue moves all events that are due, and waits for those that another mover has in hand.
func (m *Mover) MoveDue(ctx context.Context) (Result, error) {
	r := Result{pause: pollInterval}
	for {
		batch, err := m.moveBatch(ctx)
		smaller := m.size.Note(err)
		if smaller && ctx.Err() == nil && errtext.SQLState(err) != "" { // without an answer, the server may be gone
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
			r.pause = min(max(r.NextDue.Sub(batch.Now.Time), leastPause), pollInterval)
		}
		if batch.More {
			r.NextDue = batch.Now.Time.UTC()
		}
		return r, nil
	}
}

func (m *Mover) moveBatch(ctx context.Context) (eventsdb.MoveDueRow, error) {
	ctx, cancel := context.WithTimeout(ctx, batchTimeout)
	defer cancel()
	batch, err := eventsdb.New(pgsession.Statements(m.DB)).MoveDue(ctx, int32(m.size.Of(batchSize)))
	if err != nil {
		return batch, err
	}
	if batch.Moved > 0 && m.Wake != nil {
		m.Wake()
	}
	const refused = "scheduled_refused: events.outbox refuses scheduled events; `outbox scheduled list --overdue` says why"
	if batch.Refused > 0 && !m.refusals.Lately(refused, time.Now()) {
		m.Log.Error().Int32("events", batch.Refused).Msg(refused)
	}
	return batch, nil
}

// Run moves events at their times until ctx ends. It asks the database only while active is true.
func (m *Mover) Run(ctx context.Context, active func() bool) {
	failures := 0
	for wait := time.Duration(0); pause.For(ctx, wait) == nil; {
		wait = pollInterval
		if !active() {
			continue
		}
		r, err := m.MoveDue(ctx)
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
		wait = r.pause
		failures = 0
	}
}
