package poller

import (
	"context"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
)

// A receiver's outage begins and ends while the loop sleeps. The failures that counted as attempts
// before the outage was recognised must be recalled (made due again) once they are committed. No
// other retry may be made due.
func TestReceiverAwayForAMoment(t *testing.T) {
	t.Parallel()
	o := newTestLoop(t, &modelDB{}, smallPages)
	ls := lanesOf(o)
	var written []queue.Settlement
	o.poller.settle = func(o queue.Outcome) { written = append(written, queue.Settlement{Outcome: o, Applied: true}) }
	call := func(id int, result *dispatch.Outcome) {
		ls.OfferPage([]*queue.Row{{ID: int64(id), Aggregate: aggregateKey(id), Payload: []byte("1")}})
		ls.End(queue.Outcome{Row: ls.Next(), Result: result}, nil)
	}
	failure := &dispatch.Outcome{
		Kind:        dispatch.Retry,
		Unavailable: true,
		Scope:       dispatch.ScopeDestination,
		Delay:       time.Hour,
	}
	for id := 1; id <= 2; id++ { // These events fail twice, and the second failure counts.
		call(id, failure)
		ls.ApplySettlements(written[len(written)-1:])
		written = written[:len(written)-1]
		ls.Discard() // Let the queue accept the same event again.
		call(id, failure)
	}
	for id := 3; id <= 12; id++ {
		call(id, failure)
	}
	call(13, queue.Delivered)
	r := o.readers[0]
	o.watchReceivers()
	if r.receiver != (flow.Status{Recoveries: 1}) || len(r.recalls) > 0 {
		t.Errorf("before the commit: %+v", r.subscriber)
	}
	ls.ApplySettlements(written)
	o.watchReceivers()
	if r.resumed || len(r.recalls) != 2 {
		t.Errorf("after the commit: %+v", r.subscriber)
	}
}

// Recall models [fetch.Source.Recall].
func (db *modelDB) Recall(_ context.Context, subscriber string, recalls []flow.Recall) error {
	for _, r := range recalls {
		if d := db.findOwed(r.ID, subscriber); d.live() && d.retryCount == r.Failures {
			d.retryAt = min(d.retryAt, db.now)
		}
	}
	return nil
}
