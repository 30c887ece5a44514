package poller

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// A receiver is away for less time than the loop sleeps. What failed meanwhile need not wait.
func TestReceiverAwayForAMoment(t *testing.T) {
	t.Parallel()
	o := newOwner(t, &table{}, tens)
	const failures = 12
	ls := lanesOf(o)
	for id := range int64(failures + 1) {
		ls.OfferPage([]*queue.Row{{ID: 1 + id, Aggregate: tableKey(int(id)), Payload: []byte("1")}})
		r := ls.Next()
		result := &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true}
		if id == failures {
			result = queue.Delivered
		}
		ls.End(queue.Outcome{Row: r, Result: result})
	}
	if o.watchReceivers(); !o.readers[0].hurry || o.readers[0].away {
		t.Error("what waits for its next attempt is not made due")
	}
}
