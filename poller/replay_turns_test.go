package poller

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/queue"
)

// These statements send all published events to the subscriber $1 again.
const (
	replayAll = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, request)
		SELECT min(id), $1, aggregate_type, aggregate_id, true, md5('replay')::uuid FROM events.outbox GROUP BY 3, 4`
	resendAll = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, $1, aggregate_type, aggregate_id, false FROM events.outbox`
	retryAll = `INSERT INTO events.outbox_owed
			(outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, $1, aggregate_type, aggregate_id, false, 1, 'no', now() FROM events.outbox`
)

// redelivery is a way to send more old events to a subscriber than its memory holds.
type redelivery struct {
	statement  string
	aggregates int
	rate       float64
	batches    bool
}

// The old events fill the memory while the only handler is busy. A new event must still be fetched,
// and must get the next call.
func TestNewEventOvertakesRedelivery(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]redelivery{
		"replay of many aggregates":      {statement: replayAll, aggregates: 60},
		"replay of long ones in batches": {statement: replayAll, aggregates: 10, batches: true},
		"replay with a rate limit":       {statement: replayAll, aggregates: 10, rate: 1000},
		"resend of long aggregates":      {statement: resendAll, aggregates: 10},
		"resend of many in batches":      {statement: resendAll, aggregates: 60, batches: true},
		"retries":                        {statement: retryAll, aggregates: 60},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r.test(t)
		})
	}
}

func (r redelivery) test(t *testing.T) {
	const oldEvents = 60
	db := pgtest.Database(t)
	insertMany(t, db.Pool, oldEvents/r.aggregates, r.aggregates)
	calls := make(chan []*event.Event, 2*oldEvents)
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	handle := func(events ...*event.Event) error {
		calls <- events
		<-released
		return nil
	}
	b := prepare(t, db, func(_ context.Context, e *event.Event) error { return handle(e) }, func(c *Config) {
		c.Concurrency = 1
		c.BatchSize = 4
		c.MaxBatchSize = 4
		c.Limits = []dispatch.Limits{{Rate: r.rate}}
		c.TakesBatches = func(int, string) bool { return r.batches }
		c.DeliverBatch = func(_ context.Context, _ int, events []*event.Event, done func([]dispatch.Outcome)) {
			_ = handle(events...)
			done(slices.Repeat([]dispatch.Outcome{*queue.Delivered}, len(events)))
		}
	})
	b.exec("UPDATE events.outbox SET published_at = now()")
	b.adoptOutcomes()
	b.run()
	b.exec(r.statement, b.subscriberName())
	b.Redriven()
	inFlight := func() []*queue.Row { return b.currentMemory.Load().InFlight() }
	b.wait("a full memory", func() bool { return len(calls) == 1 && len(inFlight()) >= b.cfg.limits().Rows })

	newID := insert(t, db.Pool, r.aggregates+1)
	b.Wake()
	b.wait("the fetch of the new event", func() bool {
		return slices.ContainsFunc(inFlight(), func(row *queue.Row) bool { return row.ID == newID })
	})
	release()
	b.waitRows(oldEvents+1, delivered)

	latest := map[uuid.UUID]int64{}
	var total, largest int
	for call := range len(calls) {
		events := <-calls
		total += len(events)
		largest = max(largest, len(events))
		for _, e := range events {
			if e.ID == newID && call != 1 {
				t.Errorf("the new event has waited for %d calls, want only for the running one", call)
			}
			if e.ID <= latest[e.AggregateID] {
				t.Errorf("event %d came after event %d of its aggregate", e.ID, latest[e.AggregateID])
			}
			latest[e.AggregateID] = e.ID
		}
	}
	if total != oldEvents+1 {
		t.Errorf("%d deliveries, want %d", total, oldEvents+1)
	}
	if r.batches && largest <= oldEvents/r.aggregates {
		t.Errorf("the largest batch has %d events, want those of several aggregates", largest)
	}
}
