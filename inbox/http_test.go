package inbox_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/signature"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// sendTo returns a function that subscribes a webhook to all events of a worker.
func sendTo(t testing.TB, address string, structured bool) func(w *outbox.Worker) error {
	t.Helper()
	to, err := sink.NewWebhook(sink.WebhookConfig{URL: address, Source: "/outbox/orders", Structured: structured, Secrets: []string{secret}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(to.CloseIdleConnections)
	return func(w *outbox.Worker) error { return w.Subscribe(outbox.AnyType, "webhook", to) }
}

func serve(t testing.TB, h http.Handler) string {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// Each event that one service sends to another is handled once, in order within its aggregate,
// despite failing handlers and duplicate requests.
func TestBetweenServices(t *testing.T) {
	t.Parallel()
	for _, structured := range []bool{false, true} {
		t.Run(fmt.Sprintf("structured: %t", structured), func(t *testing.T) {
			t.Parallel()
			from := pgtest.Database(t)
			to := pgtest.Database(t)
			in := newInbox(t, inbox.Config{DB: to.Pool, Secrets: []string{secret}})
			var mu sync.Mutex
			calls := make(map[string]int)
			address := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				calls[r.Header.Get("webhook-id")]++
				lost := calls[r.Header.Get("webhook-id")] == 1 && len(calls)%7 == 0
				mu.Unlock()
				if lost { // the answer does not arrive
					in.ServeHTTP(httptest.NewRecorder(), r)
					panic(http.ErrAbortHandler)
				}
				in.ServeHTTP(w, r)
			}))
			retry := dispatch.Ladder(time.Millisecond)
			startWorker(t, outbox.Config{DatabaseURL: from.URL, Retry: retry}, sendTo(t, address, structured))

			if _, err := to.Pool.Exec(t.Context(), "CREATE TABLE ledger (at BIGSERIAL, account UUID, n INT)"); err != nil {
				t.Fatal(err)
			}
			startWorker(t, outbox.Config{DatabaseURL: to.URL, Retry: retry}, func(w *outbox.Worker) error {
				// A sink that is subscribed to all types must not get the received events.
				everything := sendTo(t, "http://127.0.0.1:1/", false)
				return errors.Join(everything(w), w.Subscribe("Moved", "ledger", outbox.TypedTx(to.Pool, func(ctx context.Context, tx pgx.Tx, e *outbox.Event, n int) error {
					if e.Attempt == 1 && n%5 == 0 {
						return errors.New("try again")
					}
					if e.Metadata.Source != "/outbox/orders" || e.Metadata.CorrelationID != "c" || e.Version != 3 {
						return outbox.Permanent(fmt.Errorf("it has changed on the way: %+v", e))
					}
					_, err := tx.Exec(ctx, "INSERT INTO ledger (account, n) VALUES ($1, $2)", e.AggregateID, n)
					return err
				})))
			})

			const (
				accounts = 10
				each     = 30
			)
			for n := range each {
				var messages []outbox.Message
				for a := range accounts {
					messages = append(messages, outbox.Message{
						AggregateType: "account", AggregateID: uuid.UUID{15: byte(a + 1)}, EventType: "Moved", Data: n, Version: 3, CorrelationID: "c",
					})
				}
				err := pgx.BeginFunc(t.Context(), from.Pool, func(tx pgx.Tx) error {
					_, err := outbox.PublishBatch(t.Context(), tx, messages)
					return err
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			pgtest.Eventually(t, func() error {
				var left int
				err := to.Pool.QueryRow(t.Context(), "SELECT $1 - count(*) + (SELECT count(*) FROM events.outbox_owed) FROM events.outbox WHERE published_at IS NOT NULL", accounts*each).Scan(&left)
				if err == nil && left > 0 {
					err = fmt.Errorf("%d events are not handled", left)
				}
				return err
			})
			var rows, ordered int
			err := to.Pool.QueryRow(t.Context(), "SELECT count(*), count(*) FILTER (WHERE n = place) FROM (SELECT n, row_number() OVER (PARTITION BY account ORDER BY at) - 1 AS place FROM ledger) l").Scan(&rows, &ordered)
			if err != nil || rows != accounts*each || ordered != rows {
				t.Errorf("%d rows, %d in order, want %d: %v", rows, ordered, accounts*each, err)
			}
			mu.Lock()
			defer mu.Unlock()
			if n := len(calls); n != accounts*each {
				t.Errorf("%d events were sent", n)
			}
		})
	}
}

// request returns a request with an event, signed now.
func request(t testing.TB, header map[string]string, body string) *http.Request {
	t.Helper()
	keys, err := signature.Parse([]string{secret})
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(body))
	if err := keys.Sign(r.Header, "msg", time.Now(), []byte(body)); err != nil {
		t.Fatal(err)
	}
	for name, value := range header {
		r.Header.Set(name, value)
	}
	return r
}

func answer(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestAnswers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	in := newInbox(t, inbox.Config{DB: db.Pool, Secrets: []string{"whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD " + secret}, MaxBytes: 1000})
	event := func(id, data string) string {
		return fmt.Sprintf(`{"specversion": "1.0", "id": %q, "source": "/shop", "type": "Paid", "data": %s}`, id, data)
	}
	binary := map[string]string{"Ce-Id": "1", "Ce-Source": "/shop", "Ce-Type": "Bezahlt%20%E2%82%AC"}
	structured := map[string]string{"Content-Type": "application/cloudevents+json; charset=utf-8"}
	batch := map[string]string{"Content-Type": "application/cloudevents-batch+json"}
	old := fmt.Sprint(time.Now().Add(-time.Hour).Unix())
	for _, tt := range []struct {
		name   string
		header map[string]string
		body   string
		status int
		text   string
		stored int
	}{
		{"an event in the binary mode", binary, `{"a": 1}`, 204, "", 1},
		{"the same again", binary, `{"a": 1}`, 204, "", 0},
		{"one in the structured mode", structured, event("2", "1"), 204, "", 1},
		{"a batch, with a repeat", batch, "[" + event("2", "1") + "," + event("3", "1") + "," + event("4", "1") + "]", 204, "", 2},
		{"an empty batch", batch, "[]", 204, "", 0},
		{"a batch of which one can never be stored", batch, "[" + event("5", `"\u0000"`) + "," + event("6", "1") + "]", 422, "data: string at byte 0 contains NUL", 1},
		{"a batch of which one cannot be read", batch, "[" + event("a", "1") + "," + event("b", `1, "time": "yesterday"`) + "," + event("c", "1") + "]", 422, "event 1: time", 2},
		{"a batch of many invalid events", batch, "[" + strings.Repeat("1,", 105) + event("d", "1") + "]", 422, "and 5 more", 1},
		{"a batch that is not an array", batch, event("7", "1"), 422, "not a JSON array of CloudEvents", 0},
		{"an event without a type", structured, `{"id": "8", "source": "/shop"}`, 422, "no type", 0},
		{"a request that is not an event", map[string]string{"Content-Type": "application/json"}, "{}", 415, "not a CloudEvent", 0},
		{"a large event", structured, event("9", `"`+strings.Repeat("x", 1000)+`"`), 413, "more than 1000 bytes", 0},
		{"another body than was signed", map[string]string{"Ce-Id": "10", "Webhook-Id": "another"}, "{}", 401, "no matching signature", 0},
		{"no signature", map[string]string{"Ce-Id": "10", "Webhook-Signature": ""}, "{}", 401, "missing required headers", 0},
		{"an old signature", map[string]string{"Ce-Id": "10", "Webhook-Timestamp": old}, "{}", 401, "too old", 0},
	} {
		before := len(events(t, db))
		got := answer(in, request(t, tt.header, tt.body))
		if got.Code != tt.status || !strings.Contains(got.Body.String(), tt.text) {
			t.Errorf("%s: %d %s, want %d %s", tt.name, got.Code, got.Body, tt.status, tt.text)
		}
		if n := len(events(t, db)) - before; n != tt.stored {
			t.Errorf("%s: %d events were stored, want %d", tt.name, n, tt.stored)
		}
	}
	if first := events(t, db)[0]; first.EventType != "Bezahlt €" {
		t.Errorf("stored %+v", first)
	}
	if got := answer(in, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)); got.Code != 405 || got.Header().Get("Allow") != "POST" {
		t.Errorf("GET: %+v", got)
	}
}

// Every rejection of a signed request is logged. Those of unsigned requests are rate-limited.
func TestRefusalsAreLogged(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	in := newInbox(t, inbox.Config{DB: pgtest.Database(t).Pool, Secrets: []string{secret}, Log: zerolog.New(&log)})
	for range 3 {
		answer(in, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("{}")))
		answer(in, request(t, nil, "{}"))
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != 4 || !strings.Contains(lines[0], `"status":401`) || !strings.Contains(lines[3], `"status":415`) {
		t.Errorf("logged %q", lines)
	}
}

func TestNewRefuses(t *testing.T) {
	t.Parallel()
	for _, cfg := range []inbox.Config{
		{}, {DB: &pgxpool.Pool{}, Secrets: []string{""}}, {DB: &pgxpool.Pool{}, Secrets: []string{"secret"}}, {DB: &pgxpool.Pool{}, MaxBytes: -1},
	} {
		if _, err := inbox.New(cfg); err == nil {
			t.Errorf("accepted %+v", cfg)
		}
	}
}

// An event that violates a constraint does not block other senders. It does block the later events
// of its own batch, even those that are in a later statement.
func TestBadEventAmongOthers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE events.outbox ADD CONSTRAINT lucky CHECK (payload -> 'data' <> '13')"); err != nil {
		t.Fatal(err)
	}
	in := newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true})
	const requests = 100
	statuses := make(chan int, requests)
	for n := range requests {
		go func() {
			id := fmt.Sprint(n / 2) // each id is sent twice, concurrently
			header := map[string]string{"Ce-Id": id, "Ce-Source": "/shop", "Ce-Type": "Paid"}
			statuses <- answer(in, request(t, header, fmt.Sprint(n/2%20))).Code
		}()
	}
	count := make(map[int]int)
	for range requests {
		count[<-statuses]++
	}
	if count[204] != 96 || count[503] != 4 || len(events(t, db)) != 48 {
		t.Errorf("%v, %d events are stored", count, len(events(t, db)))
	}

	many := make([]*cloudevent.Event, 2500) // enough for several statements
	for i := range many {
		many[i] = newEvent(fmt.Sprint("many", i))
	}
	many[1234].Data = []byte("13")
	many[2345].Data = []byte("{")
	if err := in.Store(t.Context(), many); err == nil || !strings.Contains(err.Error(), "many1234") || len(events(t, db)) != 48+1234 {
		t.Errorf("%d events are stored: %v", len(events(t, db)), err)
	}
	exec(t, db.Pool, "ALTER TABLE events.outbox DROP CONSTRAINT lucky")
	if err := in.Store(t.Context(), many); err != nil {
		t.Error(err)
	}
	list := events(t, db)[48:]
	if len(list) != 2500 || !strings.Contains(list[1234].Payload, `"many1234"`) || !strings.Contains(list[2498].Payload, `"many2499"`) {
		t.Errorf("%d events are stored", len(list))
	}
}

// The inbox recovers after the database was read-only, as in a failover, although its old sessions
// stay read-only.
func TestReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool, err := pgxpool.New(t.Context(), db.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	in := newInbox(t, inbox.Config{DB: pool, CallersAuthenticated: true})
	conn := db.Connect(t)
	name := pgx.Identifier{db.Pool.Config().ConnConfig.Database}.Sanitize()
	post := func(id string) int {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("1"))
		r.Header = http.Header{"Ce-Id": {id}, "Ce-Source": {"/shop"}, "Ce-Type": {"Paid"}}
		return answer(in, r).Code
	}
	if _, err := conn.Exec(t.Context(), "ALTER DATABASE "+name+" SET default_transaction_read_only = on"); err != nil {
		t.Fatal(err)
	}
	if code := post("1"); code != 503 {
		t.Errorf("while it is read-only: %d", code)
	}
	if _, err := conn.Exec(t.Context(), "ALTER DATABASE "+name+" RESET default_transaction_read_only"); err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, func() error {
		if code := post("1"); code != 204 {
			return fmt.Errorf("afterwards: %d", code)
		}
		return nil
	})
}

// While the inbox's database is unavailable, the sender keeps its events and counts no attempts.
func TestDatabaseAway(t *testing.T) {
	t.Parallel()
	from := pgtest.Database(t)
	to := pgtest.Database(t)
	proxy := to.Proxy(t)
	pool, err := pgxpool.New(t.Context(), to.Through(t, proxy))
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	in := newInbox(t, inbox.Config{DB: pool, Secrets: []string{secret}})
	refused := make(chan struct{}, 1)
	address := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		recorder := &statusRecorder{ResponseWriter: w}
		in.ServeHTTP(recorder, r)
		if recorder.status == http.StatusServiceUnavailable {
			select {
			case refused <- struct{}{}:
			default:
			}
		}
	}))
	startWorker(t, outbox.Config{DatabaseURL: from.URL, MaxAttempts: 1}, sendTo(t, address, false))
	proxy.Cut()
	_, err = from.Pool.Exec(t.Context(), "SELECT events.publish('order', i % 7, 'OrderPlaced', to_jsonb(i)) FROM generate_series(1, 50) i")
	if err != nil {
		t.Fatal(err)
	}
	<-refused
	<-refused
	proxy.Heal()
	pgtest.Eventually(t, func() error {
		if n := len(events(t, to)); n != 50 {
			return fmt.Errorf("%d events arrived", n)
		}
		return nil
	})
	var counted int
	if err := from.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox WHERE retry_count > 0").Scan(&counted); err != nil || counted > 0 {
		t.Errorf("%d events lost attempts: %v", counted, err)
	}
}

type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (r *statusRecorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Two groups share a database, and each has an inbox. Both groups handle an event once, regardless
// of which inbox received it.
func TestGroupsShareReceivedEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db.Pool, "CREATE TABLE handled (note TEXT)")
	groups := []string{"billing", "mail"}
	for _, group := range groups {
		startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: group}, func(w *outbox.Worker) error {
			return w.Subscribe("Pa*", "notes", outbox.TypedTx(db.Pool, func(ctx context.Context, tx pgx.Tx, e *outbox.Event, text string) error {
				a := e.Metadata.Attributes
				note := strings.Join([]string{group, text, a.Get("subject"), a.Get("datacontenttype"), a.Get("tenant")}, " ")
				_, err := tx.Exec(ctx, "INSERT INTO handled VALUES ($1)", note)
				return err
			}))
		})
	}
	for range groups {
		r := signed(t, secret, "1", 0, "hi")("Ce-Subject: order-42", "Content-Type: text/plain", "Ce-Tenant: a")
		if got := answer(newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true}), r); got.Code != 204 {
			t.Fatal(got)
		}
	}
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), "SELECT FROM events.outbox HAVING count(*) = count(published_at)").Scan()
	})
	const want = "billing hi order-42 text/plain a, mail hi order-42 text/plain a"
	if got := value[string](t, db.Pool, "SELECT string_agg(note, ', ' ORDER BY note) FROM handled"); got != want {
		t.Errorf("handled: %s", got)
	}
}

// A sink that is subscribed to all types does not forward received events. They become its dead
// letters only if no other group handles them.
func TestRelayBesideAGroupThatHandles(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	address := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a received event was sent on") }))
	for _, group := range []string{"a", "b"} {
		startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: group}, sendTo(t, address, false))
	}
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: "billing"}, func(w *outbox.Worker) error {
		h := outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })
		return errors.Join(w.Subscribe("Paid", "ledger", h), w.Subscribe("Order*", "ledger", h))
	})
	var received []*cloudevent.Event
	for _, eventType := range []string{"Paid", "OrderPlaced", "Unknown"} {
		received = append(received, &cloudevent.Event{ID: eventType, Source: "/s", Type: eventType})
	}
	if err := newInbox(t, inbox.Config{DB: db.Pool}).Store(t.Context(), received); err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), "SELECT FROM events.outbox_owed HAVING count(*) = 2 AND 2 = (SELECT count(published_at) FROM events.outbox)").Scan()
	})
	dead := value[string](t, db.Pool, "SELECT string_agg(subscriber || ' ' || outbox_id, ', ' ORDER BY subscriber) FROM events.outbox_owed")
	if dead != "a/webhook 3, b/webhook 3" {
		t.Errorf("dead letters: %s", dead)
	}
}
