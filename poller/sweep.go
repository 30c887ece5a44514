package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// The sweep is a slow background scan for deliverable events that normal fetches have missed. That
// can happen if an id was allocated outside the inserting transaction, or if another process
// resolved the failure that was blocking an event. Normal delivery never waits for the sweep.
//
// The sweep makes several passes over different sets of ids; see [fetch.Passes]. Each statement
// advances every pass by one slice of rows. The readers, one per subscriber, take turns. A turn
// ends when the [fetch.Checkpoint] pass is complete, and the other passes resume in the reader's
// next turn. An idle worker therefore reads a fixed number of rows per second, however large the
// table is.
const (
	// sweepRows is the size of one slice.
	sweepRows = 1000
	// sweepSliceInterval is the wait between two statements of one turn.
	sweepSliceInterval = 100 * time.Millisecond
	// sweepTurnInterval is the wait between two turns.
	sweepTurnInterval = time.Second
)

// sweepSlice runs one sweep statement for r, and rescues the missed events that it finds.
func (l *fetchLoop) sweepSlice(ctx context.Context, r *reader) error {
	watermark := r.cursor.SafeWatermark()
	limit := l.sizes[schedule.Sweeping].Next(sweepRows)
	slice, err := l.source.Sweep(ctx, r.Name, r.swept, watermark, limit)
	if err != nil {
		return err
	}
	next := slice.Next
	if r.behind && r.swept[fetch.History] >= watermark {
		// The pass is ahead of the cursor. Keep its position until the cursor catches up.
		next[fetch.History] = r.swept[fetch.History]
	}
	if next[fetch.History] != r.swept[fetch.History] {
		l.checkpoints.Swept(r.Name, next[fetch.History])
	}
	r.swept = next

	l.sweeping = r
	l.sweepAt = time.Now().Add(sweepSliceInterval)
	if next[fetch.Checkpoint] == checkpoint.BeforeAll {
		l.sweeping = nil
		l.sweepAt = time.Now().Add(sweepTurnInterval)
		l.stats.lastSweep.Store(int64(time.Since(epoch)))
	}
	return l.rescue(ctx, r, slice.Events)
}

// rescue schedules reloads for those events that the in-memory queues do not know about. It does
// not rewind the cursor, which would then read all later dead letters again.
func (l *fetchLoop) rescue(ctx context.Context, r *reader, events []fetch.Unmarked) error {
	var rescued []int64 // events that a normal fetch should have found
	for _, e := range events {
		if r.lanes.Covers(e.Aggregate, e.ID) {
			continue
		}
		if e.Retry && (!r.lanes.WantsRetries() || l.drain.postpones(r, e.ID)) {
			continue
		}
		r.lanes.Defer(e.Aggregate, e.ID)
		r.retries.RecordFailures(e.Retry)
		audience := l.cfg.Audience(e.Type)
		if !e.Retry && (len(audience) == 0 || slices.Contains(audience, r.index)) {
			rescued = append(rescued, e.ID)
		}
	}
	if len(rescued) == 0 {
		return nil
	}
	l.stats.rescues.Add(int64(len(rescued)))
	l.log.Warn().Str("subscriber", r.Name).Int64("event_id", slices.Min(rescued)).Int("events", len(rescued)).
		Msg("events_rescued")
	return l.source.ReopenCheckpoints(ctx, rescued)
}
