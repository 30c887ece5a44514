package checkpoint

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
)

const (
	// sweepRows is the size of one slice of the sweep.
	sweepRows = 2000
	// sweepInterval is the minimum time between two slices.
	sweepInterval = 2 * time.Second
)

// sweep scans the ids outside the checkpoints for unmarked events. It adds those to the
// checkpoints, where the fetch loops find them. The subscribers take turns.
type sweep struct {
	next    []eventsdb.CheckCheckpointParams // each subscriber's next slice
	turn    int
	unsaved map[string]int64 // the positions that have changed, by subscriber
	dueAt   time.Time
	size    pagesize.Limit
	rest    pause.Rest
	failing bool
}

func newSweep(sequence string, subscribers []string) sweep {
	s := sweep{unsaved: make(map[string]int64)}
	for _, name := range subscribers {
		s.next = append(s.next, eventsdb.CheckCheckpointParams{Subscriber: name, Sequence: sequence})
	}
	return s
}

// step scans one slice if that is due. It logs when scans begin to fail, and when they recover.
func (s *sweep) step(ctx context.Context, q *eventsdb.Queries, log zerolog.Logger) {
	began := time.Now()
	if len(s.next) == 0 || began.Before(s.dueAt) {
		return
	}
	err := s.scan(ctx, q, &s.next[s.turn])
	s.size.Record(err)
	s.turn = (s.turn + 1) % len(s.next)
	rest := s.rest.After(time.Since(began))
	s.dueAt = time.Now().Add(max(sweepInterval, rest))

	switch {
	case ctx.Err() != nil:
	case err != nil && !s.failing:
		log.Warn().Err(err).Msg("sweep_failing: events are delivered as before, but rows inserted with old ids are not found")
	case err == nil && s.failing:
		log.Info().Msg("sweep_recovered")
	}
	s.failing = err != nil
}

// scan reads the slice that p describes, and moves p to the next one.
func (s *sweep) scan(ctx context.Context, q *eventsdb.Queries, p *eventsdb.CheckCheckpointParams) error {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	p.Most = int32(s.size.Next(sweepRows))
	p.IgnorePending = true
	slice, err := checkOne(ctx, q, *p)
	if errors.Is(err, pgx.ErrNoRows) { // The subscriber is no longer registered.
		return nil
	}
	if err != nil {
		return err
	}
	if len(slice.Missed) > 0 {
		// The position stays, because the statement skips subscribers that are locked.
		return q.ReopenCheckpoints(ctx, slice.Missed)
	}

	p.AfterID = &slice.Swept
	p.AfterUnpublished = &slice.SweptUnpublished
	if slice.Moved {
		s.unsaved[p.Subscriber] = slice.Swept
	}
	return nil
}

// save stores the positions. If that fails, the next start sweeps some ids again.
func (s *sweep) save(ctx context.Context, q *eventsdb.Queries) error {
	if len(s.unsaved) == 0 {
		return nil
	}
	var p eventsdb.SaveSweepParams
	for name, id := range s.unsaved {
		p.Names = append(p.Names, name)
		p.Swept = append(p.Swept, id)
	}
	clear(s.unsaved)
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	return q.SaveSweep(ctx, p)
}
