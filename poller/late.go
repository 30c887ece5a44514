package poller

import (
	"context"
	"slices"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// takeLate takes in events that appeared below the cursors, and counts them. For many a cursor goes
// back. It returns the readers that can use the new rows of the page.
func (o *owner) takeLate(ctx context.Context, party []*reader, p fetch.Page, req fetch.Request) (ready []*reader, n int, err error) {
	for _, r := range party {
		r.cursor.Seen(p.Elsewhere)
	}
	if len(p.Below) == 0 {
		return party, 0, nil
	}
	var ids []int64
	for _, r := range party {
		late := r.cursor.Late(p.Below)
		rows, _ := r.lanes.Room()
		if len(late) > max(0, min(o.cfg.MaxBatchSize, rows)) {
			r.goBack(late[0] - 1)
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
	found, err := o.lateRows(ctx, p, req, ids)
	if err != nil {
		return nil, 0, err
	}
	party = ready
	ready = nil
	for i, rows := range queue.ForEach(found, len(party)) {
		r := party[i]
		pageIsGood := o.offerLate(r, r.cursor.Late(ids), rows)
		if pageIsGood {
			ready = append(ready, r)
		}
	}
	return ready, len(ids), nil
}

// lateRows returns the rows of late commits. It reads them by id, unless the page has brought them
// with their payloads.
func (o *owner) lateRows(ctx context.Context, p fetch.Page, req fetch.Request, ids []int64) ([]*queue.Row, error) {
	lacksPayload := func(e *queue.Row) bool { return e.Payload == nil && len(o.cfg.Audience(e.EventType)) > 0 }
	if len(p.Late) > 0 && !slices.ContainsFunc(p.Late, lacksPayload) {
		return p.Late, nil
	}
	return o.source.ByID(ctx, req.Readers, ids, req.MaxBytes)
}

// offerLate hands a reader its late commits, and reports whether the page that they came with is
// still good. If one of them cannot be handled now, the page's later events would overtake it.
func (o *owner) offerLate(r *reader, late []int64, rows []*queue.Row) bool {
	marked := func(e *queue.Row) bool { return slices.Contains(e.MarkedFor, r.Name) }
	stale := slices.ContainsFunc(rows, marked) && r.passBits()
	rows = slices.DeleteFunc(rows, func(e *queue.Row) bool {
		_, own := slices.BinarySearch(late, e.ID)
		return !own || marked(e)
	})
	r.noteRetries(rows)
	o.assign(r, rows)
	taken, _ := r.lanes.OfferPage(rows)
	if taken < len(rows) {
		r.goBack(rows[taken].ID - 1)
		return false
	}
	r.cursor.Seen(late)
	return !stale && !slices.ContainsFunc(rows, func(e *queue.Row) bool { return e.State != queue.Pending || e.Blocked })
}
