package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// The sweep is a slow background scan for deliverable events that normal fetches have missed. That
// can happen if an id was allocated outside the inserting transaction, or if another process
// resolved the failure that was blocking an event. Normal delivery never waits for the sweep.
//
// The fetch loop sweeps only the checkpoints, one slice of rows per statement. The readers, one per
// subscriber, take turns. The cost of scanning the other ids grows with the table's old rows, so
// [checkpoint.Writer] does that on the pool, and adds the events that it finds to the checkpoints.
const (
	// sweepRows is the size of one slice.
	sweepRows = 1000
	// sweepSliceInterval is the wait between two statements of one turn.
	sweepSliceInterval = 100 * time.Millisecond
	// sweepTurnInterval is the wait between two turns.
	sweepTurnInterval = time.Second
	// sweepRestPerSlice lengthens that wait for each full slice that the turn has read in vain, by
	// at most maxSweepRest. Events can wait for days, and each turn reads them again.
	sweepRestPerSlice = 2 * time.Second
	maxSweepRest      = time.Minute
)

// sweepSlice sweeps the next slice of r's checkpoint, and rescues the missed events that it finds.
func (l *fetchLoop) sweepSlice(ctx context.Context, r *reader) (err error) {
	slice := fetch.Slice{Next: checkpoint.BeforeAll}
	// The first sweep runs even if it can find nothing. The server needs milliseconds to plan the
	// statement, which would otherwise delay an event later. A drain has no later events.
	if !r.caughtUp || l.sweepAt.IsZero() && l.drain == nil {
		slice, err = l.source.Sweep(ctx, fetch.SweepRequest{
			Subscriber: r.Name,
			After:      r.swept,
			UpTo:       l.sweepEnd(r),
			Limit:      l.sizes[readplan.Sweeping].Next(sweepRows),
			Known:      r.lanes.Known(r.swept),
		})
		if err != nil {
			return err
		}
	}
	r.swept = slice.Next
	err = l.rescue(ctx, r, slice.Events)

	l.sweeping = r
	l.sweepAt = time.Now().Add(sweepSliceInterval)
	if r.swept == checkpoint.BeforeAll {
		l.sweeping = nil
		l.sweepAt = time.Now().Add(l.pace.Fleet.Stretch(sweepTurnInterval) + l.sweepRest)
		l.sweepRest = 0
		l.stats.lastSweep.Store(int64(time.Since(epoch)))
	} else {
		l.sweepRest = min(l.sweepRest+sweepRestPerSlice, maxSweepRest)
	}
	return err
}

// sweepEnd returns the highest id to sweep. Under load, it leaves the newest block of bits to a
// later turn. A full block takes one lookup, but this one is read row by row while new events wait.
func (l *fetchLoop) sweepEnd(r *reader) int64 {
	if l.pace.Open {
		return r.cursor.SafeWatermark() &^ (idrange.BlockSize - 1)
	}
	return r.cursor.SafeWatermark()
}

// rescue schedules reloads for those events that the in-memory queues do not know about. It does
// not rewind the cursor, which would then read all later dead letters again.
func (l *fetchLoop) rescue(ctx context.Context, r *reader, events []fetch.Unmarked) error {
	var rescued []int64 // events that a normal fetch should have found
	for _, e := range events {
		if l.memory.Covers(r.index, e.Aggregate, e.ID) {
			continue
		}
		r.lanes.Defer(e.Aggregate, e.ID)
		audience := l.cfg.Audience(e.Type)
		if len(audience) == 0 || slices.Contains(audience, r.index) {
			rescued = append(rescued, e.ID)
		}
	}
	if len(rescued) == 0 {
		return nil
	}
	l.sweepRest = 0
	l.stats.rescues.Add(int64(len(rescued)))
	l.log.Warn().Str("subscriber", r.Name).Int64("event_id", slices.Min(rescued)).Int("events", len(rescued)).
		Msg("events_rescued")
	return l.source.ReopenCheckpoints(ctx, rescued)
}
