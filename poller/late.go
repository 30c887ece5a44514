package poller

import (
	"context"
	"slices"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// queueLateCommits queues late commits: events that have appeared below the readers' cursors
// because their transactions committed out of id order. They must be queued before the page's new
// rows, which may include later events of the same aggregates. A reader (one subscriber's fetch
// state) with more late commits than it can queue rewinds its cursor instead.
//
// It returns the readers that can still use the page's new rows, and the number of late commits.
func (l *fetchLoop) queueLateCommits(
	ctx context.Context, readers []*reader, page fetch.Page, req fetch.Request,
) (ready []*reader, n int, err error) {
	for _, r := range readers {
		r.cursor.FillGaps(page.OtherLateIDs)
	}
	if len(page.LateIDs) == 0 {
		return readers, 0, nil
	}

	var ids []int64
	for _, r := range readers {
		late := r.cursor.LateCommits(page.LateIDs)
		rows, _ := r.lanes.Capacity()
		if len(late) > max(0, min(l.cfg.MaxBatchSize, rows)) {
			r.rewind(late[0] - 1)
			continue
		}
		ready = append(ready, r)
		ids = append(ids, late...)
	}
	if len(ids) == 0 {
		return ready, 0, nil
	}

	slices.Sort(ids)
	ids = slices.Compact(ids)
	found, err := l.lateRows(ctx, page, req, ids)
	if err != nil {
		return nil, 0, err
	}
	readers = ready
	ready = nil
	for i, rows := range queue.FanOut(found, len(readers)) {
		r := readers[i]
		pageUsable := l.offerLate(r, r.cursor.LateCommits(ids), rows)
		if pageUsable {
			ready = append(ready, r)
		}
	}
	return ready, len(ids), nil
}

// lateRows returns the rows of the late commits. It queries them by id, unless the page already
// contains them with their payloads.
func (l *fetchLoop) lateRows(
	ctx context.Context, page fetch.Page, req fetch.Request, ids []int64,
) ([]*queue.Row, error) {
	needsPayload := func(e *queue.Row) bool {
		return e.Payload == nil && len(l.cfg.Audience(e.EventType)) > 0
	}
	if len(page.LateRows) > 0 && !slices.ContainsFunc(page.LateRows, needsPayload) {
		return page.LateRows, nil
	}
	return l.source.ByID(ctx, req.Readers, ids, req.MaxBytes)
}

// offerLate queues those of rows whose ids are in late, and reports whether r can still use the
// page's new rows. It cannot if a late commit is not deliverable now, because the new rows could
// overtake that event.
func (l *fetchLoop) offerLate(r *reader, late []int64, rows []*queue.Row) bool {
	marked := func(e *queue.Row) bool { return slices.Contains(e.MarkedFor, r.Name) }
	// A row that is already marked as processed may have failed in another worker. The page is
	// stale if it was read without checking for events that such a failure blocks.
	stale := false
	if slices.ContainsFunc(rows, marked) {
		stale = r.recheckRetries()
	}
	rows = slices.DeleteFunc(rows, func(e *queue.Row) bool {
		_, isLate := slices.BinarySearch(late, e.ID)
		return !isLate || marked(e)
	})
	r.recordRetries(rows)
	l.assign(r, rows)
	taken, _ := r.lanes.OfferPage(rows)
	if taken < len(rows) {
		r.rewind(rows[taken].ID - 1)
		return false
	}
	r.cursor.FillGaps(late)
	undeliverable := func(e *queue.Row) bool { return e.State != queue.Pending || e.Blocked }
	return !stale && !slices.ContainsFunc(rows, undeliverable)
}
