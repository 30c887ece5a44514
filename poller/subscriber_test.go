package poller

import (
	"context"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
)

// A receiver is away for less time than the loop sleeps. The first failures are recalled once they
// are committed, and no other retry is hurried.
func TestReceiverAwayForAMoment(t *testing.T) {
	t.Parallel()
	o := newOwner(t, &table{}, tens)
	const failures = 12
	ls := lanesOf(o)
	var written []queue.Settlement
	o.poller.settle = func(o queue.Outcome) { written = append(written, queue.Settlement{Outcome: o, Applied: true}) }
	for id := range int64(failures + 1) {
		ls.OfferPage([]*queue.Row{{ID: 1 + id, Aggregate: tableKey(int(id)), Payload: []byte("1")}})
		r := ls.Next()
		result := &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Delay: time.Hour}
		if id == failures {
			result = queue.Delivered
		}
		ls.End(queue.Outcome{Row: r, Result: result})
	}
	r := o.readers[0]
	if o.watchReceivers(); r.receiver != (flow.Status{Returns: 1}) || len(r.recalls) > 0 {
		t.Errorf("before the commit: %+v", r.subscriber)
	}
	ls.Settled(written)
	if o.watchReceivers(); r.resumed || len(r.recalls) != 9 {
		t.Errorf("after the commit: %+v", r.subscriber)
	}
}

func (db *table) Recall(_ context.Context, subscriber string, recalls []flow.Recall) error {
	for _, r := range recalls {
		makeDue := func(count int32, at *int64) {
			if count == r.Failures && *at > db.now && *at < deadLetter {
				*at = db.now
			}
		}
		if d := db.debt(r.ID, subscriber); d != nil {
			makeDue(d.retryCount, &d.retryAt)
		}
		if e := db.record(r.ID); e != nil && !e.published && !db.named() {
			makeDue(e.retryCount, &e.retryAt)
		}
	}
	return nil
}
