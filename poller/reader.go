package poller

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// reader is the fetch loop's state for one subscriber. It reads the subscriber's new events,
// retries and replays into lanes, the in-memory FIFO queues of each aggregate.
//
// Readers advance independently, so a slow subscriber does not delay the others. Readers at about
// the same position share one fetch.
type reader struct {
	*subscriber
	cursor  cursor.Cursor
	retries readplan.Retries
	ahead   readplan.Retries // see [fetchLoop.scanAhead]

	hold          *holdReport            // nil unless a command holds the subscriber
	behind        bool                   // there may be more rows to fetch
	crowdedSince  time.Time              // zero unless the lanes are crowded; see pageSize
	caughtUp      bool                   // the checkpoint had no event when it was last read
	hadDueRetries bool                   // at the last poll of the states
	swept         int64                  // where the sweep (the scan for missed events) resumes
	since         queue.Moment           // events published before this time are skipped
	replaying     bool                   // the last reload returned replayed events
	payloadBytes  int                    // mean payload size in the last read
	queuedPerRow  int                    // bytes that the last fetch has queued, for each of its rows
	lastTurn      [readplan.NumTasks]int // per task, the turn in which it last ran for this reader

	// These fields belong to [fetchLoop.prepare].
	backfilling      bool               // a backfill must finish before the reader may fetch
	replayRequested  bool               // there are replay requests to expand
	replayWaitsFor   map[uuid.UUID]bool // the aggregates that a fruitless step has skipped
	prepareAt        time.Time          // the earliest time for the next step
	progressLoggedAt time.Time          // when the backfill's progress was last logged
}

func newReader(sub *subscriber, c cursor.Cursor) *reader {
	return &reader{
		subscriber: sub,
		cursor:     c,
		swept:      checkpoint.BeforeAll,
		since:      queue.Always,
	}
}

// restart makes the reader scan for pending events and due retries from the beginning.
func (r *reader) restart() {
	r.rewind(checkpoint.BeforeAll)
	r.retries.Restart(time.Now())
	r.ahead.Restart(time.Now())
}

// rewind makes the next fetch start after id.
func (r *reader) rewind(id int64) {
	r.cursor.Rewind(id)
	r.behind = true
}

// hasCapacity reports whether a fetch is worth its round trip, given the free capacity in rows and
// bytes. Either half a page must fit, or the handlers must be about to run out of work.
func (r *reader) hasCapacity(rows, bytes int) bool {
	return rows > 0 && bytes > 0 && (rows >= r.cursor.PageSize()/2 || r.lanes.NeedsWork())
}

// canReload reports whether the memory has room for a reload.
func (r *reader) canReload() bool {
	rows, bytes := r.lanes.ReloadCapacity()
	return rows > 0 && bytes > 0
}

// crowdedTimeout is how long a reader with a backlog waits for handlers to shorten crowded lanes.
const crowdedTimeout = 25 * time.Millisecond

// pageSize returns how many rows to request, normally no more than the lanes can queue. If they
// cannot take even half a page, they are crowded, and pageSize returns the full page size.
func (r *reader) pageSize() (rows int, crowded bool) {
	page := r.cursor.PageSize()
	spare := r.lanes.LaneCapacity()
	if spare < page/2 {
		return page, true
	}
	return min(page, spare), false
}

// nextPageAt returns when a reader with a backlog should fetch its next page.
//
// Events that do not fit into crowded lanes must be read again later. So the reader gives the
// handlers up to crowdedTimeout to catch up. After that timeout, it fetches without waiting for as
// long as the lanes stay crowded. A wake-up ends the wait, because the new event may belong to
// another aggregate.
func (r *reader) nextPageAt(now time.Time, woken bool) time.Time {
	if _, crowded := r.pageSize(); !crowded {
		r.crowdedSince = time.Time{}
		return now
	}
	r.crowdedSince = cmp.Or(r.crowdedSince, now)
	if woken {
		r.crowdedSince = now.Add(-crowdedTimeout)
	}
	return r.crowdedSince.Add(crowdedTimeout)
}

// meanPayloadSize returns the mean size of the payloads that were read, or 0 if there is none.
func meanPayloadSize(rows []*queue.Row) int {
	var n, bytes int
	for _, e := range rows {
		if e.Payload != nil {
			n++
			bytes += len(e.Payload)
		}
	}
	return bytes / max(1, n)
}

// recordPayloadSize updates the estimate that rowsThatFit uses, unless mean is 0.
func (r *reader) recordPayloadSize(mean int) { r.payloadBytes = cmp.Or(mean, r.payloadBytes) }

// rowsThatFit estimates how many payloads fit into bytes, so that the server sends no rows that
// would be dropped. The result is between 1 and rows.
func (r *reader) rowsThatFit(rows, bytes int) int {
	estimate := bytes / max(1, r.payloadBytes)
	return max(1, min(rows, estimate))
}

// recordRetries records whether any of rows shows that the subscriber has retries or dead letters.
func (r *reader) recordRetries(rows []*queue.Row) {
	r.retries.RecordFailures(slices.ContainsFunc(rows, func(e *queue.Row) bool {
		return e.Owed || slices.Contains(e.BlockedFor, r.Name)
	}))
}

// recheckRetries must be called when the reader skips events that are already marked as processed.
// Another worker may have just recorded one of them as failed, which blocks its aggregate.
//
// It reports whether the reader had assumed that there are no retries. In that case its fetches
// have not been checking for blocked events.
func (r *reader) recheckRetries() (assumedNone bool) {
	assumedNone = r.retries.None()
	if assumedNone {
		r.retries.Restart(time.Now())
	}
	return assumedNone
}

// mayBlock reports whether an event of r may have to wait for an earlier, failed event of the same
// aggregate (head-of-line blocking).
func (l *fetchLoop) mayBlock(r *reader) bool {
	return l.cfg.Ordering == PerAggregate && !r.retries.None()
}

// reloadLanes refills empty lanes that have left events in the database. It reloads as many lanes
// as fit while a quarter of the capacity stays free for new events, but at least one.
func (l *fetchLoop) reloadLanes(ctx context.Context, r *reader) error {
	limits := r.lanes.Limits()
	freeRows, bytes := r.lanes.ReloadCapacity()
	maxRows := l.sizes[readplan.Reloading].Next(limits.Rows)
	if r.replaying || r.replayRequested {
		maxRows = l.backgroundPageSize(readplan.Reloading, limits.Rows, sharedReplayRows)
	}
	// The extra row reveals whether a lane has more events than fit.
	perLane := min(maxRows, limits.PerLane(limits.Rows-freeRows, r.lanes.WaitingReloads())+1)
	bytes = min(bytes, l.cfg.MaxBatchBytes)
	rowBudget := min(maxRows, freeRows-limits.Rows/4)
	lanes := r.lanes.TakeReloads(r.rowsThatFit(rowBudget/perLane, bytes))
	if len(lanes) == 0 { // A failure has just blocked the waiting lane.
		return nil
	}
	for i, lane := range lanes {
		if at := r.cursor.Position(); lane.CarriedOver && lane.From > at {
			lanes[i].From = at + 1
		}
	}
	bytes = max(1, bytes/len(lanes))
	perLane = r.rowsThatFit(perLane, bytes)
	results, err := l.source.Reload(ctx, r.Subscriber, lanes, perLane, bytes)
	if err != nil {
		return err
	}

	r.replaying = false
	for i, lane := range lanes {
		result := results[i]
		r.replaying = r.replaying || slices.ContainsFunc(result.Rows, (*queue.Row).Replayed)
		r.retries.RecordFailures(result.Blocked)
		r.recordRetries(result.Rows)
		r.recordPayloadSize(meanPayloadSize(result.Rows))
		for _, row := range result.Rows {
			l.assign(r, row, l.cfg.Audience(row.EventType))
		}
		r.lanes.ApplyReload(lane, result.Rows, perLane, result.Blocked)
	}
	for i, lane := range lanes {
		if lane.Urgent && err == nil {
			err = l.hurryBlocker(ctx, r, lane.Key, results[i])
		}
	}
	return err
}

// scanRetries finds a page of due retries and replays, and schedules reloads of their lanes. If
// retries have to be made due early, after an outage or a pause, it does that instead. If several
// readers have just restarted their scans, it first requests a read of the states.
func (l *fetchLoop) scanRetries(ctx context.Context, r *reader) error {
	if l.holdsUpScans(r) {
		return l.scanAhead(ctx, r)
	}
	if len(r.recalls) > 0 {
		return l.recallRetries(ctx, r)
	}
	if r.resumed {
		return l.makeDue(ctx, r)
	}
	alsoUnchecked := func(other *reader) bool { return other != r && other.retries.Unchecked() }
	if r.retries.Unchecked() && slices.ContainsFunc(l.readers, alsoUnchecked) {
		l.statesFresh = false // One read of the states shows which of them have no retries.
		return nil
	}
	limit := l.sizes[readplan.ScanningRetries].Next(l.cfg.maxWaitingLanes())
	var known queue.Known
	if r.retries.SeenUntil.Valid {
		known = r.lanes.KnownDeferred()
	}
	found, err := l.source.Due(ctx, r.Name, &r.retries, known, limit)
	if err != nil {
		return err
	}
	// A dead letter blocks no events until an operator retries it. If a notification would report
	// that retry, fetches need not check for blocked events just because dead letters exist.
	found.HasDead = found.HasDead && !l.source.ListensForRetries()
	if len(found.Rows) > 0 {
		l.stats.wakes.retries.Add(1)
	}
	for _, d := range found.Rows {
		l.deferDue(r, d)
	}
	r.retries.RecordScan(time.Now(), found, len(found.Rows)+found.Omitted == limit)
	return nil
}

// deferDue schedules the reload of a due event. That is urgent unless it is replayed.
func (l *fetchLoop) deferDue(r *reader, d readplan.Due) {
	if l.drain.postpones(r, d.ID) {
		return
	}
	r.reloadUnread(d)
	r.lanes.Defer(d.Aggregate, d.ID)
	if !d.Replayed {
		r.lanes.Hurry(d.Aggregate)
	}
}

// reloadUnread keeps a due event above the cursor from overtaking the earlier events of its
// aggregate. The reader may not have fetched those yet, because an event can become due without
// ever having been attempted.
func (r *reader) reloadUnread(d readplan.Due) {
	if at := r.cursor.Position(); d.ID > at {
		r.lanes.DeferRange(d.Aggregate, min(at, r.cursor.SafeWatermark())+1, math.MaxInt64)
	}
}

// makeDue makes one page of a resumed subscriber's retries due immediately.
func (l *fetchLoop) makeDue(ctx context.Context, r *reader) error {
	limit := l.sizes[readplan.ScanningRetries].Next(l.cfg.MaxBatchSize)
	n, err := l.source.MakeDue(ctx, r.Name, limit)
	if err != nil {
		return err
	}
	r.resumed = n >= int64(limit)
	if !r.resumed {
		r.retries.Restart(time.Now())
	}
	return nil
}
