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
	ls := lanesOf(o)
	var written []queue.Settlement
	o.poller.settle = func(o queue.Outcome) { written = append(written, queue.Settlement{Outcome: o, Applied: true}) }
	call := func(id int, result *dispatch.Outcome) {
		ls.OfferPage([]*queue.Row{{ID: int64(id), Aggregate: tableKey(id), Payload: []byte("1")}})
		ls.End(queue.Outcome{Row: ls.Next(), Result: result})
	}
	failure := &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Scope: dispatch.ScopeDestination, Delay: time.Hour}
	for id := 1; id <= 2; id++ { // their second failures count
		call(id, failure)
		ls.Settled(written[len(written)-1:])
		written = written[:len(written)-1]
		ls.Discard() // so that the lanes take the event again
		call(id, failure)
	}
	for id := 3; id <= 12; id++ {
		call(id, failure)
	}
	call(13, queue.Delivered)
	r := o.readers[0]
	o.watchReceivers()
	if r.receiver != (flow.Status{Returns: 1}) || len(r.recalls) > 0 {
		t.Errorf("before the commit: %+v", r.subscriber)
	}
	ls.Settled(written)
	o.watchReceivers()
	if r.resumed || len(r.recalls) != 2 {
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
