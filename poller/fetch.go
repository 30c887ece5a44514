package poller

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// idleAfter is the time without a new event after which a worker counts as idle.
const idleAfter = time.Second

// fetchPage fetches and queues one page of new events for the given reader (one subscriber's fetch
// state), and for all other readers at about the same position. It then updates the poll timers.
func (l *fetchLoop) fetchPage(ctx context.Context, first *reader) error {
	began := time.Now()
	from := max(first.cursor.Position(), 0)
	wasBehind := first.behind
	dueAt, reason := l.nextFetch(began)
	triggered := !began.Before(dueAt) // A wake-up or a poll timer has fired.
	readers, req, err := l.planFetch(ctx, first)
	if err != nil {
		return err
	}

	// A round is a check for new events on behalf of all readers. It consumes the pending wake-up.
	// Readers that do not share this page are flagged as behind, so that they fetch their own.
	isRound := triggered || len(readers) == len(l.readers)
	notifications := l.notifications
	if isRound {
		l.notifications = 0
		l.wakePending = false
		for _, r := range l.readers {
			r.behind = true
		}
	}
	if !triggered || wasBehind {
		reason = readplan.ForBacklog
	}
	l.stats.wakes.countPoll(reason)
	isPoll := reason == readplan.ForFallbackPoll || reason == readplan.ForActivePoll
	req.Idle = isPoll && began.Sub(l.foundAt) > idleAfter

	found, err := l.fetchAndQueue(ctx, readers, req)
	if err != nil || !found.used {
		return err
	}

	if !found.empty {
		l.foundAt = began
	}

	// The choice between polling and notifications depends on the event rate of all replicas and
	// groups. The cursor's progress measures that rate, unless events were inserted with explicit
	// ids above the id sequence's last value.
	now := time.Now()
	events := found.newEvents
	if !l.warnedAboveSequence {
		advanced := max(first.cursor.Position(), 0) - from
		events = max(events, int(min(advanced, int64(req.Limit))))
	}
	if isRound {
		if reason != readplan.ForBacklog && notifications == 0 && !l.held.leads() {
			// The leader has opened the gate. Count the events as notifications, so that this
			// worker also polls at the full rate under load.
			l.pace.RecordNotifications(now, events)
		}
		l.pace.RestartFallback(now, l.cfg.Listening())
		l.pace.RecordServed(now, notifications)
		l.pace.RecordFetch(now, found.took, events, found.bytes)
		notified := notifications > 0 || l.mailbox.hasNotifications()
		l.checkNotifications(found.newEvents, notified, reason == readplan.ForFallbackPoll)
	}

	// A wake-up that finds nothing can mean that the id sequence was set back.
	l.emptyWake = found.empty && (l.emptyWake || reason == readplan.ForWake)
	hasGaps := slices.ContainsFunc(readers, func(r *reader) bool { return r.cursor.NeedsSequenceRead() })
	l.sequenceReadPending = l.emptyWake || hasGaps
	if l.needsSequenceRead(readers, now) {
		return l.readSequence(ctx, readers)
	}
	return nil
}

// planFetch builds the request for first's next page, and returns the readers that will share it. A
// reader with any free capacity accepts the whole page if the shared memory allows, so that readers
// of equal speed stay together.
func (l *fetchLoop) planFetch(ctx context.Context, first *reader) (readers []*reader, req fetch.Request, err error) {
	rows, bytes := first.lanes.Capacity()
	req.MaxBytes = min(bytes, l.cfg.MaxBatchBytes)
	page, _ := first.pageSize()
	req.Limit = l.sizes[readplan.Fetching].Next(first.rowsThatFit(min(page, rows), req.MaxBytes))
	candidates := append(make([]*reader, 0, len(l.readers)), first)
	for _, r := range l.readers {
		if r != first && !r.backfilling && r.hold == nil && !l.expandsFirst(r) && r.lanes.CanShare() {
			candidates = append(candidates, r)
		}
	}
	if err := l.loadSpans(ctx, candidates); err != nil {
		return nil, req, err
	}
	readers, req.Spans = sharePage(candidates, req.Limit)
	if fitting := l.rowsWithinBudget(readers, req.Limit); fitting < req.Limit {
		req.Limit = fitting
		readers, req.Spans = sharePage(readers, req.Limit)
	}
	req.Expected = first.cursor.ExpectedRows(req.Limit)
	req.Readers = make([]roster.Subscriber, 0, len(readers))
	for _, r := range readers {
		req.Readers = append(req.Readers, r.Subscriber)
		req.Gaps = append(req.Gaps, r.cursor.Gaps()...)
	}
	req.Gaps = cursor.Union(req.Gaps)
	return readers, req, nil
}

// rowsWithinBudget limits a page to about the rows for which all its readers have room in the
// shared memory, so that none has to read them again. Each subscriber of an event queues its own
// row, so it also limits those rows to the size of a page.
func (l *fetchLoop) rowsWithinBudget(readers []*reader, rows int) int {
	for i, r := range readers {
		own, room, limited := r.lanes.Room()
		if !limited {
			return rows
		}
		if i == 0 {
			room = own
		}
		rows = min(rows, room/max(1, r.queuedPerRow))
	}
	if l.copiesPerRow > 1 {
		rows = min(rows, max(l.cfg.BatchSize, l.cfg.MaxBatchBytes/(l.copiesPerRow*queue.RowOverhead)))
	}
	return max(1, rows)
}

// sharePage returns those of candidates that can share a page with the first, and the ids to read.
// Readers can share a page if they need the same ids. They also can if each needs all ids after
// some position, and those positions are less than a page apart. It overwrites candidates.
func sharePage(candidates []*reader, pageSize int) (readers []*reader, spans []idrange.Span) {
	spans = slices.Clone(candidates[0].cursor.Spans())
	lowest, isTail := candidates[0].cursor.Tail()
	if !isTail {
		differs := func(r *reader) bool { return !slices.Equal(r.cursor.Spans(), spans) }
		return slices.DeleteFunc(candidates, differs), spans
	}
	highest := lowest
	readers = candidates[:1]
	for _, r := range candidates[1:] {
		if after, ok := r.cursor.Tail(); ok && uint64(max(highest, after)-min(lowest, after)) < uint64(pageSize) {
			readers = append(readers, r)
			lowest = min(lowest, after)
			highest = max(highest, after)
		}
	}
	spans[0].First = lowest + 1
	return readers, spans
}

// maxSpans limits the number of id ranges that loadSpans reads at once for each reader.
const maxSpans = 2000

// loadSpans reads the id ranges above each reader's cursor that the subscriber has not yet
// processed, unless the cursor already knows them.
func (l *fetchLoop) loadSpans(ctx context.Context, readers []*reader) error {
	var loading []*reader
	var positions []fetch.Position
	for _, r := range readers {
		if r.cursor.NeedsSpans() {
			loading = append(loading, r)
			positions = append(positions, fetch.Position{Subscriber: r.Name, After: r.cursor.Position()})
		}
	}
	if len(loading) == 0 {
		return nil
	}
	unread, err := l.source.Unmarked(ctx, positions, l.sizes[readplan.Fetching].Cap(maxSpans))
	if err != nil {
		return err
	}
	for i, r := range loading {
		r.cursor.SetSpans(unread[i].Spans, unread[i].Complete)
		if after, ok := r.cursor.Tail(); !ok || after > r.cursor.Position() {
			r.recheckRetries()
		}
	}
	return nil
}

// fetchResult summarises one fetch.
type fetchResult struct {
	used      bool          // at least one reader could use the page
	empty     bool          // the page had neither new rows nor late commits
	newEvents int           // events that were new to the first reader that used the page
	bytes     int           // size of the new rows' payloads
	took      time.Duration // duration of the query
}

// fetchAndQueue reads a page and queues its rows. Late commits, the events that have appeared below
// the cursor, are queued first. A reader that cannot use the page stays flagged as behind, and so
// fetches again.
func (l *fetchLoop) fetchAndQueue(
	ctx context.Context, readers []*reader, req fetch.Request,
) (result fetchResult, err error) {
	for _, r := range readers {
		r.behind = true
		r.lastTurn[readplan.Fetching] = l.turns.Current
	}
	began := time.Now()
	page, err := l.readPage(ctx, readers, req)
	if err != nil {
		return result, err
	}
	took := time.Since(began)
	if l.cfg.Observer.Fetched != nil {
		l.cfg.Observer.Fetched(len(page.Rows), took)
	}

	ended, err := l.checkDetached(ctx, readers)
	if ended || err != nil {
		return result, err
	}
	readers, late, err := l.queueLateCommits(ctx, readers, page, req)
	if err != nil || len(readers) == 0 {
		return result, err
	}

	result = fetchResult{used: true, empty: len(page.Rows)+late == 0, newEvents: late, took: took}
	ids := make([]int64, len(page.Rows))
	for i, e := range page.Rows {
		ids[i] = e.ID
		result.bytes += len(e.Payload)
	}
	offers := make([]offer, len(readers))
	for i, r := range readers {
		// A shared page can start below this reader's cursor.
		below := 0
		if after, ok := r.cursor.Tail(); ok {
			below, _ = slices.BinarySearch(ids, after+1)
		}
		offers[i] = offer{reader: r, ids: ids[below:]}
	}
	result.newEvents += l.distribute(page.Rows, offers)
	for _, o := range offers {
		below := len(ids) - len(o.ids)
		atEnd := o.reader.cursor.RecordPage(o.ids, o.taken, req.Limit-below)
		o.reader.behind = !atEnd
	}
	l.handlers.Start()
	runtime.Gosched() // Let the handlers run before this goroutine sends its next query.
	return result, nil
}

// readPage runs the fetch query. Checking whether rows are blocked by an earlier failure is
// expensive, so it does that only for readers that may have retries. If the result reveals a retry
// for another reader, it repeats the query with the check.
func (l *fetchLoop) readPage(ctx context.Context, readers []*reader, req fetch.Request) (page fetch.Page, err error) {
	for havePage := false; ; havePage = true {
		var blockable []string
		failures := slices.DeleteFunc(slices.Concat(page.LateRows, page.Rows), func(e *queue.Row) bool {
			return !e.Owed && len(e.BlockedFor) == 0
		})
		for _, r := range readers {
			if page.Retried {
				r.retries.Restart(time.Now())
			}
			r.recordRetries(failures)
			if l.mayBlock(r) {
				blockable = append(blockable, r.Name)
			}
		}
		if havePage && len(blockable) == len(req.Blockable) { // No new retries were revealed.
			break
		}
		req.Blockable = blockable
		page, err = l.source.Page(ctx, req)
		if err != nil {
			return page, err
		}
	}
	return page, nil
}

// checkDetached reports whether a long-running publisher transaction has ended; see
// [cursor.Cursor.Detach]. The caller must then drop the page, whose events could overtake those
// that the transaction has committed.
func (l *fetchLoop) checkDetached(ctx context.Context, readers []*reader) (bool, error) {
	var xids []string
	for _, r := range readers {
		xids = append(xids, r.cursor.Detached()...)
	}
	if len(xids) == 0 {
		return false, nil
	}
	slices.Sort(xids)
	ended, err := l.source.Ended(ctx, slices.Compact(xids))
	if len(ended) > 0 {
		for _, r := range readers {
			r.cursor.RecordEnded(ended)
		}
	}
	return len(ended) > 0, err
}
