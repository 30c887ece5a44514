package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

// answering returns a webhook whose receiver answers with a status for each type of event.
func answering(t *testing.T, status func(eventType string, answer http.Header) int) outbox.Handler {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(status(r.Header.Get("ce-type"), w.Header()))
	}))
	t.Cleanup(server.Close)
	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: server.URL, Source: "/test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(webhook.CloseIdleConnections)
	return webhook
}

// publishApart publishes n events, each in its own aggregate, cycling through types.
func publishApart(t *testing.T, db *pgtest.DB, n int, types ...string) {
	t.Helper()
	const publish = "SELECT events.publish('thing', gen_random_uuid(), ($2::text[])[1 + i % cardinality($2)]) FROM generate_series(1, $1::int) i"
	if _, err := db.Pool.Exec(t.Context(), publish, n, types); err != nil {
		t.Fatal(err)
	}
}

func reaches(t *testing.T, n *atomic.Int64, want int64) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if got := n.Load(); got < want {
			return fmt.Errorf("the count is %d, want at least %d", got, want)
		}
		return nil
	})
}

func (r *running) untilAway(t *testing.T) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		for _, s := range r.Health().Receivers {
			if !s.AwaySince.IsZero() {
				return nil
			}
		}
		return errors.New("no receiver is away")
	})
}

// hookRig returns a database, and a function that starts a worker with the subscriber "hook" beside
// a healthy one. Its retry backoff never expires during the test.
func hookRig(t *testing.T) (db *pgtest.DB, start func(outbox.Handler, ...outbox.SubscribeOption) *running) {
	db = pgtest.Database(t)
	return db, func(h outbox.Handler, options ...outbox.SubscribeOption) *running {
		return startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: outbox.Ladder(never), MaxBatchSize: 100, Concurrency: 8}, func(w *outbox.Worker) {
			w.Subscribe(outbox.AnyType, "other", sink.Discard{})
			w.Subscribe(outbox.AnyType, "hook", h, options...)
		})
	}
}

func TestRefusedEventsKeepNoOthersOut(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusNotFound, http.StatusServiceUnavailable} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			db, start := hookRig(t)
			const refused = 500 // more than twice the in-memory capacity
			publishApart(t, db, refused, "Removed")
			publishApart(t, db, 10, "Paid")
			var good atomic.Int64
			start(answering(t, func(eventType string, _ http.Header) int {
				if eventType == "Removed" {
					return status
				}
				good.Add(1)
				return http.StatusOK
			}))
			reaches(t, &good, 10)
			if status == http.StatusServiceUnavailable {
				checkFailures(t, db, 0, "retry_count > 0")
				return
			}
			awaitFailures(t, db, refused, "retry_count > 0")
		})
	}
}

func TestOutagesLeaveTheLadderAlone(t *testing.T) {
	t.Parallel()
	db, start := hookRig(t)
	var down atomic.Bool
	var good, bad atomic.Int64
	r := start(answering(t, func(eventType string, _ http.Header) int {
		if eventType == "Bad" {
			bad.Add(1)
			return http.StatusInternalServerError
		}
		if down.Load() {
			return http.StatusBadGateway
		}
		good.Add(1)
		return http.StatusOK
	}))
	publishApart(t, db, 1, "Bad")
	awaitFailures(t, db, 1, "retry_count > 0")
	down.Store(true)
	// This event's second failure uses an attempt, because the outage is not yet detectable.
	publishApart(t, db, 1, "Paid")
	awaitFailures(t, db, 2, "retry_count > 0")
	publishApart(t, db, 29, "Paid")
	r.untilAway(t)
	down.Store(false)
	reaches(t, &good, 30)
	if n := bad.Load(); n != 1 {
		t.Errorf("the bad event was tried %d times", n)
	}
}

func TestThrottlingUsesNoAttempts(t *testing.T) {
	t.Parallel()
	db, start := hookRig(t)
	publishApart(t, db, 10, "Paid")
	var requests atomic.Int64
	r := start(answering(t, func(string, http.Header) int {
		if requests.Add(1) <= 4 {
			return http.StatusTooManyRequests
		}
		return http.StatusOK
	}))
	reaches(t, &requests, 14)
	eventually(t, db.Pool, 10, isDelivered)
	r.checkNoAttemptUsed(db)
}

func TestRetryAfterPausesTheSubscriber(t *testing.T) {
	t.Parallel()
	db, start := hookRig(t)
	publishApart(t, db, 50, "Paid")
	var requests atomic.Int64
	r := start(answering(t, func(_ string, answer http.Header) int {
		requests.Add(1)
		answer.Set("Retry-After", "3600")
		return http.StatusTooManyRequests
	}), outbox.WithConcurrency(1))
	r.untilAway(t)
	r.stop()
	if requests.Load() != 1 {
		t.Errorf("%d requests", requests.Load())
	}
}

func TestConcurrencyAboveTheWorkers(t *testing.T) {
	t.Parallel()
	db, start := hookRig(t)
	publishApart(t, db, 400, "Paid")
	var calls atomic.Int64
	start(outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
		calls.Add(1)
		<-t.Context().Done()
		return nil
	}), outbox.WithConcurrency(300))
	reaches(t, &calls, 300)
	if calls.Load() != 300 {
		t.Errorf("%d calls at once", calls.Load())
	}
}
