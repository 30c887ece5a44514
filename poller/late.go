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
	return l.offerLate(ready, ids, found), len(ids), nil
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

// offerLate queues the late commits with the given ids, and returns the readers that can still use
// the page's new rows.
func (l *fetchLoop) offerLate(readers []*reader, ids []int64, rows []*queue.Row) (ready []*reader) {
	offers := make([]offer, len(readers))
	pageUsable := make([]bool, len(readers))
	for i, r := range readers {
		offers[i].reader = r
		offers[i].ids, pageUsable[i] = r.selectLate(r.cursor.LateCommits(ids), rows)
	}
	l.distribute(rows, offers)
	for i, o := range offers {
		if o.stopped {
			o.reader.rewind(o.ids[o.taken] - 1)
			continue
		}
		o.reader.cursor.FillGaps(ids)
		if pageUsable[i] {
			ready = append(ready, o.reader)
		}
	}
	return ready
}

// selectLate returns those of the ids in late that have a row which r has not processed. It also
// reports whether r can still use the page's new rows. It cannot if a late commit is not
// deliverable now, because the new rows could overtake that event.
func (r *reader) selectLate(late []int64, rows []*queue.Row) (ids []int64, pageUsable bool) {
	marked := func(e *queue.Row) bool { return slices.Contains(e.MarkedFor, r.Name) }
	// A row that is already marked as processed may have failed in another worker. The page is
	// stale if it was read without checking for events that such a failure blocks.
	stale := false
	if slices.ContainsFunc(rows, marked) {
		stale = r.recheckRetries()
	}
	deliverable := true
	for i, e := range rows {
		_, isLate := slices.BinarySearch(late, e.ID)
		if !isLate || marked(e) {
			continue
		}
		ids = append(ids, e.ID)
		r.recordRetries(rows[i : i+1])
		deliverable = deliverable && r.isPending(e) && !slices.Contains(e.BlockedFor, r.Name)
	}
	return ids, deliverable && !stale
}
