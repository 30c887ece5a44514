package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// The sweep is the safety net behind the cursor. It finds events whose ids were not drawn by their
// own transactions, and events whose blocker somebody else has ended. Nothing waits for it.
//
// Each statement takes one slice of each pass: see [fetch.Passes]. The readers take turns, and a
// turn ends with the pass through the reader's checkpoint. The other passes go on at the next turn.
// So an idle worker reads a fixed number of rows a second, however long the history is.
const (
	// sweepRows is the size of one slice.
	sweepRows = 1000
	// sweepPause is the pause between two statements of a turn, and sweepRest that after a turn.
	sweepPause = 100 * time.Millisecond
	sweepRest  = time.Second
)

// sweepSlice looks for events that no lane, cursor or block covers.
func (o *owner) sweepSlice(ctx context.Context, r *reader) error {
	watermark := r.cursor.Sure()
	slice, err := o.source.Sweep(ctx, r.Name, r.swept, watermark, o.sizes[schedule.Sweeping].Of(sweepRows))
	if err != nil {
		return err
	}
	next := slice.Next
	if r.behind && r.swept[fetch.History] >= watermark { // the cursor has yet to come here
		next[fetch.History] = r.swept[fetch.History]
	}
	if next[fetch.History] != r.swept[fetch.History] {
		o.checkpoints.Swept(r.Name, next[fetch.History])
	}
	r.swept = next

	o.sweeping = r
	o.sweepAt = time.Now().Add(sweepPause)
	if next[fetch.Checkpoint] == checkpoint.BeforeAll {
		o.sweeping = nil
		o.sweepAt = time.Now().Add(sweepRest)
		o.stats.lastSweep.Store(int64(time.Since(epoch)))
	}
	return o.rescue(ctx, r, slice.Events)
}

// rescue makes the lanes reload those of some events that nothing covers. The cursor stays where it
// is: going back, it would read every dead letter above them once more.
func (o *owner) rescue(ctx context.Context, r *reader, events []fetch.Unmarked) error {
	var rescued []int64 // those that a wake should have found
	for _, e := range events {
		if r.lanes.Covers(e.Aggregate, e.ID) || e.Retry && (!r.lanes.WantsRetries() || o.drain.leaves(r, e.ID)) {
			continue
		}
		r.lanes.Pass(e.Aggregate, e.ID)
		r.retries.Note(e.Retry)
		audience := o.cfg.Audience(e.Type)
		if !e.Retry && (len(audience) == 0 || slices.Contains(audience, r.index)) {
			rescued = append(rescued, e.ID)
		}
	}
	if len(rescued) == 0 {
		return nil
	}
	o.stats.rescues.Add(int64(len(rescued)))
	o.log.Warn().Str("subscriber", r.Name).Int64("event_id", slices.Min(rescued)).Int("events", len(rescued)).Msg("events_rescued")
	return o.source.ReopenCheckpoints(ctx, rescued)
}
