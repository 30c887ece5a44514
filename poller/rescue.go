package poller

import (
	"context"
	"math"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// swept is what the sweep remembers of a reader. It walks for one reader after another.
type swept struct {
	whole  time.Time     // when the last walk from the lowest id began
	lowest int64         // id that the last walk found
	oldest time.Duration // age that the last walk found
}

const (
	// recentIDs is how far below the watermark most walks begin, if bits say what is left. Each
	// rollback of the last 30 days costs a lookup there, so only a few walks look at all ids.
	recentIDs  = 100_000
	wholeEvery = time.Minute
)

// sweepSlice looks for events that no lane, cursor or block covers.
func (o *owner) sweepSlice(ctx context.Context, r *reader) error {
	watermark, began := r.cursor.Sure(), time.Now()
	if o.sweeping != r {
		o.beginSweep(r, began)
	}
	after, upTo := o.sweep.Slice(watermark, began)
	rows, reached, err := o.source.Sweep(ctx, r.Name, after, upTo)
	if err != nil {
		return err
	}
	var uncovered []eventsdb.SweepSliceRow
	for _, e := range rows {
		r.swept.lowest, r.swept.oldest = min(r.swept.lowest, e.ID), max(r.swept.oldest, time.Duration(e.AgeUs)*time.Microsecond)
		if r.lanes.Covers(queue.Aggregate{Type: e.AggregateType, ID: e.AggregateID}, e.ID) || e.Retry && (!r.lanes.WantsRetries() || o.drain.leaves(r, e.ID)) {
			continue
		}
		if len(uncovered) == o.cfg.MaxBatchSize { // their lanes take memory: the next slice goes on here
			reached = e.ID - 1
			break
		}
		uncovered = append(uncovered, e)
	}
	o.rescue(r, uncovered)
	if o.sweep.Swept(reached, watermark, time.Since(began), time.Now()) {
		o.endSweep()
	}
	return nil
}

func (o *owner) beginSweep(r *reader, now time.Time) {
	var after int64
	switch {
	case now.Sub(r.swept.whole) >= wholeEvery:
		r.swept.whole = now
		if !r.retries.None() { // an owed row can appear behind their position, without a notification
			r.retries.FromStart(now)
		}
	case !o.lone:
		after = max(0, min(r.swept.lowest-1, r.cursor.Sure()-recentIDs))
	}
	o.sweeping, r.swept.lowest, r.swept.oldest = r, math.MaxInt64, 0
	o.sweep.Begin(after, now)
}

func (o *owner) endSweep() {
	var oldest time.Duration
	for _, r := range o.readers {
		inFlight, _ := r.lanes.Counts()
		if inFlight == 0 { // else there may be many due rows to look at
			r.retries.Confirm(time.Now())
		}
		if inFlight > 0 || r == o.sweeping {
			oldest = max(oldest, r.swept.oldest)
		}
	}
	o.stats.lastSweep.Store(int64(time.Since(epoch)))
	o.stats.oldestUS.Store(oldest.Microseconds())
	o.sweeping = nil
}

// rescue makes the lanes of events that nothing covers reload themselves. The cursor stays where it
// is: going back below them it would read every dead letter above once more.
func (o *owner) rescue(r *reader, rows []eventsdb.SweepSliceRow) {
	var rescued []int64 // those that a wake should have found
	for _, e := range rows {
		r.lanes.Pass(queue.Aggregate{Type: e.AggregateType, ID: e.AggregateID}, e.ID)
		if e.Retry { // made due by somebody who told nobody
			r.retries.Note(true)
			continue
		}
		rescued = append(rescued, e.ID)
	}
	if len(rescued) > 0 {
		o.stats.rescues.Add(int64(len(rescued)))
		o.log.Warn().Str("subscriber", r.Name).Int64("event_id", rescued[0]).Int("events", len(rescued)).Msg("events_rescued")
	}
}
