//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// The aged outbox has the events 1 to 50,000, from the last 40 days. Odd ids have the type
// InvoicePaid, and even ids OrderShipped. The 5,000 ids that end in 1 belong to order/42. Each
// event's data is a unique number, which the ledger books.
const (
	agedEvents      = 50000
	agedDeadLetters = 5000
	// newestDeadLetter occurred three days ago, and has just died.
	newestDeadLetter = 46249

	// These conditions select each subscriber's dead letters.
	deadForAnalytics = "id % 10 = 1 AND id <= 40000"                // 4,000, including 4711
	deadForLedger    = "id % 100 = 21 AND id <= 40000"              // 400, also dead for analytics
	deadForIndex     = "id % 10 = 9 AND id BETWEEN 40250 AND 46250" // 600
)

// The subscribers of the aged outbox.
const (
	agedAnalytics = "billing/analytics"
	agedLedger    = "billing/ledger"
	agedReceipts  = "billing/receipts"
	agedIndex     = "search/index"
)

// insertHistory inserts the events in hourly bursts of under ten minutes. So a filter in whole
// hours selects the same events for the next 50 minutes.
const insertHistory = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
	SELECT 'order', events.aggregate_id('order', key),
		CASE i % 2 WHEN 1 THEN 'InvoicePaid' ELSE 'OrderShipped' END,
		jsonb_build_object('version', 1, 'data', nextval('numbers'),
			'metadata', jsonb_build_object('causation_id', i::text)),
		now() - ($1 - i) * 40 * 24 / $1 * interval '1 hour' - ($1 - i) * interval '10 ms'
	FROM generate_series(1, $1::int) i,
		LATERAL (SELECT CASE i % 10 WHEN 1 THEN 42 ELSE 1000 + i / 5 END AS key) aggregate`

// backdateHistory moves the workers' records to the times of the events. Each dead letter gets ten
// attempts in three days.
const backdateHistory = `
	UPDATE events.outbox SET published_at = occurred_at;
	UPDATE events.outbox_subscription
	SET recorded_at = recorded_at - interval '41 days', registered_at = registered_at - interval '41 days';
	TRUNCATE events.outbox_attempt, events.outbox_minute;
	INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, free)
	SELECT id, subscriber, occurred_at + attempt * interval '8 hours', 1000, last_error, false
	FROM events.outbox_failures, generate_series(0, 9) attempt`

// buildAgedOutbox lets real workers deliver the history, and returns the database as a template.
func buildAgedOutbox(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE ledger (payment bigint NOT NULL); CREATE SEQUENCE numbers")
	s := newAgedServices(t, db)
	s.drain() // registers both groups
	db.Exec(t, insertHistory, agedEvents)
	s.fail(agedAnalytics, deadForAnalytics, outbox.Undeliverable(errors.New(sampleMessage)))
	s.fail(agedLedger, deadForLedger, outbox.Undeliverable(errors.New("the account is frozen")))
	s.fail(agedIndex, deadForIndex, outbox.Undeliverable(errors.New("unknown field")))
	s.drain()
	eventually(t, db, 0, unsettledEvents)
	eventually(t, db, agedDeadLetters, "SELECT count(*) FROM events.outbox_failures WHERE dead")
	db.Exec(t, backdateHistory)
	db.Exec(t, "VACUUM ANALYZE")
	return db
}

// agedServices are the groups billing and search. The ledger books payments in a transaction, and
// the other subscribers record their events in memory.
type agedServices struct {
	t       *testing.T
	db      *pgtest.DB
	types   map[string]string // each subscriber's type at the next start
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	failures map[agedDelivery]error
	received map[string][]outbox.Event // by subscriber
}

type agedDelivery struct {
	subscriber string
	event      int64
}

func newAgedServices(t *testing.T, db *pgtest.DB) *agedServices {
	s := &agedServices{
		t:        t,
		db:       db,
		types:    map[string]string{agedAnalytics: "*", agedLedger: "InvoicePaid", agedReceipts: "InvoicePaid", agedIndex: "*"},
		failures: map[agedDelivery]error{},
		received: map[string][]outbox.Event{},
	}
	t.Cleanup(s.running.Wait)
	return s
}

// newWorkers returns a worker for each group. A failed event waits for an hour, so that only an
// operator can end its wait.
func (s *agedServices) newWorkers() map[string]*outbox.Worker {
	s.t.Helper()
	workers := map[string]*outbox.Worker{}
	for subscriber, eventType := range s.types {
		group := path.Dir(subscriber)
		if workers[group] == nil {
			worker, err := outbox.NewWorker(outbox.Config{
				DatabaseURL: s.db.URL, Group: group, Retry: outbox.Ladder(time.Hour), Log: zerolog.Nop(),
			})
			if err != nil {
				s.t.Fatal(err)
			}
			workers[group] = worker
		}
		err := workers[group].Subscribe(eventType, path.Base(subscriber), s.handler(subscriber))
		if err != nil {
			s.t.Fatal(err)
		}
	}
	return workers
}

func (s *agedServices) handler(subscriber string) outbox.Handler {
	if subscriber == agedLedger {
		return outbox.TypedTxBatch(s.db.Pool, s.book)
	}
	return outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		err := s.failures[agedDelivery{subscriber, e.ID}]
		if err == nil {
			s.received[subscriber] = append(s.received[subscriber], *e)
		}
		return err
	})
}

func (s *agedServices) book(ctx context.Context, tx pgx.Tx, e *outbox.Event, payment int64) error {
	s.mu.Lock()
	err := s.failures[agedDelivery{agedLedger, e.ID}]
	s.mu.Unlock()
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "INSERT INTO ledger VALUES ($1)", payment)
	return err
}

// fail sets a subscriber's result for the ids that meet a condition, including those of future
// events. nil ends the failure.
func (s *agedServices) fail(subscriber, where string, err error) {
	s.t.Helper()
	ids := query[[]int64](s.t, s.db, fmt.Sprintf("SELECT array_agg(id) FROM generate_series(1, %d) id WHERE %s", 3*agedEvents, where))
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		s.failures[agedDelivery{subscriber, id}] = err
	}
}

// takeReceived returns the events that the subscribers have received since the previous call.
func (s *agedServices) takeReceived() map[string][]outbox.Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	received := s.received
	s.received = map[string][]outbox.Event{}
	return received
}

// drain runs each group once.
func (s *agedServices) drain() {
	s.t.Helper()
	for _, worker := range s.newWorkers() {
		_, err := worker.Drain(s.t.Context())
		if err != nil {
			s.t.Fatal(err)
		}
	}
}

// start starts the workers unless they are running, and waits until they are ready.
func (s *agedServices) start() {
	s.t.Helper()
	if s.cancel != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	s.cancel = cancel
	for group, worker := range s.newWorkers() {
		s.running.Go(func() {
			defer cancel()
			err := worker.Run(ctx)
			if err != nil {
				s.t.Errorf("the worker of %s: %v", group, err)
			}
		})
		select {
		case <-worker.Ready():
		case <-ctx.Done():
			s.t.Fatal("a worker has ended")
		}
	}
}

// stop ends the running workers, and waits until the server has noticed.
func (s *agedServices) stop() {
	s.t.Helper()
	s.cancel()
	s.cancel = nil
	s.running.Wait()
	awaitNoWorker(s.t, s.db)
}
