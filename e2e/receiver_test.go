package e2e_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

const (
	ourSecret   = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	otherSecret = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD"
)

// receiver is a webhook endpoint that verifies signatures. Tests misconfigure it through its
// fields.
type receiver struct {
	mu       sync.Mutex
	secret   string
	clock    time.Duration    // how far its clock is ahead of the worker's
	instead  http.HandlerFunc // if set, handles all requests
	accepted map[uuid.UUID][]int64
	refused  map[uuid.UUID][]int64
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	body, err := io.ReadAll(req.Body)
	id, idErr := strconv.ParseInt(req.Header.Get("ce-outboxid"), 10, 64)
	aggregate, aggregateErr := uuid.Parse(req.Header.Get("ce-subject"))
	if err := errors.Join(err, idErr, aggregateErr); err != nil {
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		return
	}
	w.Header().Set("Date", time.Now().Add(r.clock).UTC().Format(http.TimeFormat))
	switch err := r.verify(req.Header, body); {
	case r.instead != nil:
		r.refused[aggregate] = append(r.refused[aggregate], id)
		r.instead(w, req)
	case err != nil:
		r.refused[aggregate] = append(r.refused[aggregate], id)
		http.Error(w, err.Error(), http.StatusUnauthorized)
	default:
		r.accepted[aggregate] = append(r.accepted[aggregate], id)
	}
}

// verify checks a request as Standard Webhooks specifies, using the receiver's own clock.
func (r *receiver) verify(header http.Header, body []byte) error {
	webhook, err := standardwebhooks.NewWebhook(r.secret)
	if err != nil {
		return err
	}
	sent, err := strconv.ParseInt(header.Get("webhook-timestamp"), 10, 64)
	if err != nil {
		return err
	}
	if age := time.Now().Add(r.clock).Sub(time.Unix(sent, 0)); age.Abs() > 5*time.Minute {
		return errors.New("the timestamp is too old or too new")
	}
	return webhook.VerifyIgnoringTimestamp(body, header)
}

func (r *receiver) set(change func(r *receiver)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(r)
}

// newReceiver returns a receiver that knows our secret, and a webhook that posts to it.
func newReceiver(t *testing.T) (*receiver, *sink.Webhook) {
	t.Helper()
	r := &receiver{secret: ourSecret, accepted: map[uuid.UUID][]int64{}, refused: map[uuid.UUID][]int64{}}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: server.URL, Source: "/test", Secrets: []string{ourSecret}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(webhook.CloseIdleConnections)
	return r, webhook
}

// A misconfigured receiver or route delays events but loses none. They all arrive in order once the
// configuration is fixed.
func TestReceiverSetUpWrong(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fault     func(r *receiver)
		lastError string
	}{
		"another secret": {func(r *receiver) { r.secret = otherSecret }, "401 unable to verify payload, err: no matching signature found; check the webhook secret"},
		"another clock":  {func(r *receiver) { r.clock = 10 * time.Minute }, "about 10 min behind"},
		"no such route":  {func(r *receiver) { r.instead = http.NotFound }, "404 page not found; check the path"},
		"a redirect":     {func(r *receiver) { r.instead = http.RedirectHandler("/v2", http.StatusPermanentRedirect).ServeHTTP }, "; redirects are not followed"},
		"another method": {func(r *receiver) {
			r.instead = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusMethodNotAllowed) }
		}, "405 "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const (
				aggregates = 5
				before     = 3
				during     = 2
			)
			r, webhook := newReceiver(t)
			r.set(tt.fault)
			db := pgtest.Database(t)
			published := map[uuid.UUID][]int64{}
			for range aggregates {
				published[uuid.New()] = nil
			}
			publishEach := func(n int) {
				for range n {
					for id := range published {
						m := newMessage("Placed")
						m.AggregateID = id
						published[id] = append(published[id], publish1(t, db.Pool, m))
					}
				}
			}
			publishEach(before)
			// MaxAttempts is high enough never to be reached, however slow the test is.
			cfg := outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(20 * time.Millisecond), MaxAttempts: 1_000_000}
			startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "webhook", webhook) })
			pgtest.Eventually(t, func() error {
				r.mu.Lock()
				defer r.mu.Unlock()
				for id := range published {
					if n := len(r.refused[id]); n < 2 {
						return fmt.Errorf("the first event of %s was tried %d times, want 2 or more: a wrong set-up is retried", id, n)
					}
				}
				return nil
			})
			publishEach(during)
			awaitFailures(t, db, aggregates, "last_error LIKE '%"+tt.lastError+"%'")

			r.set(func(r *receiver) {
				r.secret = ourSecret
				r.clock = 0
				r.instead = nil
			})
			eventually(t, db.Pool, aggregates*(before+during), isDelivered)
			r.mu.Lock()
			defer r.mu.Unlock()
			for id, ids := range published {
				if !slices.Equal(r.accepted[id], ids) {
					t.Errorf("aggregate %s: accepted %v, want %v: a wrong set-up loses and reorders nothing", id, r.accepted[id], ids)
				}
				if others := slices.DeleteFunc(r.refused[id], func(refused int64) bool { return refused == ids[0] }); len(others) > 0 {
					t.Errorf("aggregate %s: %v were tried early, want none: the failed event %d blocks them", id, others, ids[0])
				}
			}
		})
	}
}

// TestRetryEverythingNow does what the runbook says for a receiver that works again:
// `outbox events retry --all`.
func TestRetryEverythingNow(t *testing.T) {
	t.Parallel()
	r, webhook := newReceiver(t)
	r.set(func(r *receiver) { r.secret = otherSecret })
	db := pgtest.Database(t)
	cfg := outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}
	startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "webhook", webhook) })
	const events = 2 // too few failures to open the circuit breaker
	for range events {
		publish1(t, db.Pool, newMessage("Placed"))
	}
	awaitFailures(t, db, events, "retry_count = 1")
	r.set(func(r *receiver) { r.secret = ourSecret })
	failed, err := admin.Find(t.Context(), db.Pool, admin.Filter{State: admin.Retrying})
	if err != nil {
		t.Fatal(err)
	}
	if done, err := admin.Retry(t.Context(), db.Pool, failed, admin.Order{}); err != nil || done.Parts != events {
		t.Fatalf("%+v, %v", done, err)
	}
	eventually(t, db.Pool, events, isDelivered)
}
