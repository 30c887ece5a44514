package poller

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// reader is where one subscriber stands in the table, during one term of ownership. It reads the
// events that the subscriber has not marked, and those that the subscriber is owed. Readers never
// wait for one another; those that stand at the same place share a fetch.
type reader struct {
	*subscriber
	cursor       cursor.Cursor
	retries      schedule.Retries
	behind       bool      // there is more to fetch
	crowded      time.Time // since when its lanes are; zero: they are not
	swept        fetch.Passes
	since        queue.Moment        // it gets no event that was published earlier
	replaying    bool                // its last reload has read owed events
	payloadBytes int                 // the mean of the last read
	served       [schedule.Tasks]int // the turn at which each task last served it

	walking   bool      // it must not read yet: see [owner.prepare]
	walked    int64     // the id that its walk has reached
	onward    bool      // it has onward rows to expand
	prepareAt time.Time // not before
	reported  time.Time // the walk's progress, in the log
}

func newReader(sub *subscriber, c cursor.Cursor) *reader {
	return &reader{subscriber: sub, cursor: c, swept: fetch.NewPasses(), since: queue.Always, walked: checkpoint.BeforeAll}
}

// restart makes the reader read everything in its checkpoint again.
func (r *reader) restart() {
	r.goBack(checkpoint.BeforeAll)
	r.retries.FromStart(time.Now())
}

// goBack makes the next fetch start after id.
func (r *reader) goBack(id int64) {
	r.cursor.Rewind(id)
	r.behind = true
}

// hasRoom reports whether a fetch is worth its round trip: there is room for a good part of a page,
// or handlers are about to run out of work.
func (r *reader) hasRoom(rows, bytes int) bool {
	return rows > 0 && bytes > 0 && (rows >= r.cursor.PageSize()/2 || r.lanes.Hungry())
}

// crowdedPatience is how long a backlog waits for handlers to shorten crowded lanes.
const crowdedPatience = 25 * time.Millisecond

// pageSize returns how many rows to ask for: no more than the lanes can queue, unless they are
// crowded, and could not take half a page.
func (r *reader) pageSize() (rows int, crowded bool) {
	page := r.cursor.PageSize()
	spare := r.lanes.Spare()
	if spare < page/2 {
		return page, true
	}
	return min(page, spare), false
}

// nextPage returns when a reader goes on with its backlog. Events that crowded lanes pass over are
// read twice. So quick handlers get a moment to catch up, and slow ones cost that moment once. A
// wake ends the moment, since the new event may be of another aggregate.
func (r *reader) nextPage(now time.Time, woken bool) time.Time {
	if _, crowded := r.pageSize(); !crowded {
		r.crowded = time.Time{}
		return now
	}
	r.crowded = cmp.Or(r.crowded, now)
	if woken {
		r.crowded = now.Add(-crowdedPatience)
	}
	return r.crowded.Add(crowdedPatience)
}

// noteSizes takes in how large payloads are.
func (r *reader) noteSizes(rows []*queue.Row) {
	var n, bytes int
	for _, e := range rows {
		if e.Payload != nil {
			n = n + 1
			bytes = bytes + len(e.Payload)
		}
	}
	if n > 0 {
		r.payloadBytes = bytes / n
	}
}

// fitting returns how many of some rows will probably fit into bytes, and at least 1. The server
// would send more of them in vain.
func (r *reader) fitting(rows, bytes int) int { return max(1, min(rows, bytes/max(1, r.payloadBytes))) }

// noteRetries takes in whether rows show that some event is in retry or dead.
func (r *reader) noteRetries(rows []*queue.Row) {
	r.retries.Note(slices.ContainsFunc(rows, func(e *queue.Row) bool {
		return e.Owed || e.State != queue.Pending && e.State != queue.Others || slices.Contains(e.BlockedFor, r.Name)
	}))
}

// passBits takes in that the reader passes over marked events. A former owner may just have written
// one of them as a failure. It reports whether fetches have not asked for blocked events so far.
func (r *reader) passBits() (unasked bool) {
	unasked = r.retries.None()
	if unasked {
		r.retries.FromStart(time.Now())
	}
	return unasked
}

// mayBlock reports whether one of a reader's events can be held back by another.
func (o *owner) mayBlock(r *reader) bool { return o.cfg.Ordering == PerAggregate && !r.retries.None() }

// assign makes rows the reader's own.
func (o *owner) assign(r *reader, rows []*queue.Row) {
	r.noteSizes(rows)
	var audience []int
	for i, e := range rows {
		if i == 0 || e.EventType != rows[i-1].EventType {
			audience = o.cfg.Audience(e.EventType)
		}
		e.Subscriber = r.index
		e.Blocked = slices.Contains(e.BlockedFor, r.Name)
		e.Unwanted = !slices.Contains(audience, r.index)
		e.Unclaimed = len(audience) == 0
		if e.Unwanted && (e.Payload == nil || !e.Unclaimed) {
			e.Payload = noPayload
		}
		if e.PublishedAt.Before(r.since) {
			e.State = queue.Others
		}
		if e.State == queue.Pending && !o.lone {
			e.RetryCount = 0 // the column has counted another subscriber's attempts
		}
	}
}

// noPayload stands for a payload that nobody needs.
var noPayload = []byte("null")

// reloadLanes reads the lowest events of lanes that have run empty: as many lanes as leave a
// quarter of the room to new events, and at least one.
func (o *owner) reloadLanes(ctx context.Context, r *reader) error {
	limits := r.lanes.Limits()
	rows, bytes := r.lanes.Room()
	most := o.sizes[schedule.Reloading].Of(limits.Rows)
	if r.replaying || r.onward {
		most = o.pageOf(schedule.Reloading, limits.Rows, sharedPage)
	}
	perLane := min(most, limits.PerLane(limits.Rows-rows, r.lanes.WaitingReloads())+1) // one more than fits says whether there are more
	bytes = min(bytes, o.cfg.MaxBatchBytes)
	lanes := r.lanes.Reloadable(r.fitting(min(most, rows-limits.Rows/4)/perLane, bytes))
	if len(lanes) == 0 { // a failure has just held the lane back
		return nil
	}
	bytes = max(1, bytes/len(lanes))
	perLane = r.fitting(perLane, bytes)
	results, err := o.source.Reload(ctx, r.Subscriber, lanes, r.cursor.Sure(), perLane, bytes)
	if err != nil {
		return err
	}
	r.replaying = false
	for i, l := range lanes {
		r.replaying = r.replaying || slices.ContainsFunc(results[i].Rows, isReplayed)
		r.retries.Note(results[i].Blocked)
		r.noteRetries(results[i].Rows)
		o.assign(r, results[i].Rows)
		r.lanes.Reloaded(l, results[i].Rows, perLane, results[i].Blocked)
	}
	return nil
}

func isReplayed(e *queue.Row) bool { return e.Owed && e.State == queue.Pending }

// lookForDue makes the lanes of due retries and owed events reload themselves.
func (o *owner) lookForDue(ctx context.Context, r *reader) error {
	if len(r.recalls) > 0 {
		return o.recallRetries(ctx, r)
	}
	if r.resumed {
		return o.makeDue(ctx, r)
	}
	limit := o.sizes[schedule.LookingForDue].Of(o.cfg.MaxBatchSize)
	found, err := o.source.Due(ctx, r.Name, &r.retries, limit)
	if err != nil {
		return err
	}
	found.Dead = found.Dead && !o.source.HearsRetries()
	if len(found.Rows) > 0 {
		o.stats.wakes.retries.Add(1)
	}
	for _, d := range found.Rows {
		if o.drain.leaves(r, d.ID) {
			continue
		}
		r.reloadUnread(d)
		r.lanes.Pass(d.Aggregate, d.ID)
	}
	r.retries.Found(time.Now(), found, len(found.Rows) == limit)
	return nil
}

// reloadUnread keeps a due event above the cursor from overtaking the earlier events of its
// aggregate. Those can be unread, because an event can become due without having been tried.
func (r *reader) reloadUnread(d schedule.Due) {
	if at := r.cursor.At(); d.ID > at {
		r.lanes.PassRange(d.Aggregate, min(at, r.cursor.Sure())+1, math.MaxInt64)
	}
}

// makeDue ends the wait of retries, a page at a time.
func (o *owner) makeDue(ctx context.Context, r *reader) error {
	limit := o.sizes[schedule.LookingForDue].Of(o.cfg.MaxBatchSize)
	n, err := o.source.MakeDue(ctx, r.Name, limit)
	if err != nil {
		return err
	}
	r.resumed = n >= int64(limit)
	if !r.resumed {
		r.retries.FromStart(time.Now())
	}
	return nil
}
