package inbox_test

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

func TestSubjectIsTheOwnKey(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := httptest.NewRequest("POST", "/", strings.NewReader(`{"specversion": "1.0", "id": "1", "source": "/orders", "type": "Paid", "subject": "17", "data": 1}`))
	r.Header.Set("Content-Type", "application/cloudevents+json")
	w := httptest.NewRecorder()
	newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true}).ServeHTTP(w, r)
	if stored, err := inspect.Read(t.Context(), db.Pool, []int64{1}); err != nil || len(stored) != 1 || stored[0].Aggregate() != "/orders/17" {
		t.Errorf("%d %s: %+v, %v", w.Code, w.Body, stored, err)
	}
}

// The middle service's database is LATIN1, which has no €.
func TestKeySurvivesTwoHops(t *testing.T) {
	t.Parallel()
	first := pgtest.Database(t)
	middle := pgtest.Encoded(t, "LATIN1")
	last := pgtest.Database(t)
	if err := migrations.Apply(t.Context(), middle.URL); err != nil {
		t.Fatal(err)
	}
	keys := []string{"42", " 100% ", "%41", "Müller", "5 €", "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"}
	first.Exec(t, "SELECT events.publish('order', k, 'Paid', to_jsonb(n - 1)) FROM unnest($1::text[]) WITH ORDINALITY u (k, n)", keys)

	// run handles all events of one service, and forwards them unless next is nil.
	run := func(name string, db, next *pgtest.DB) {
		w, err := outbox.NewWorker(outbox.Config{Pool: db.Pool, ListenURL: db.URL})
		if err != nil {
			t.Fatal(err)
		}
		var to sink.Sink = sink.Discard{}
		if next != nil {
			address := serve(t, newInbox(t, inbox.Config{DB: next.Pool, CallersAuthenticated: true}))
			webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: address, Source: "/" + name, Structured: db == middle})
			if err != nil {
				t.Fatal(err)
			}
			defer webhook.CloseIdleConnections()
			to = webhook
		}
		handled := make(chan error, len(keys))
		err = w.Subscribe("Paid", name, outbox.Typed(func(ctx context.Context, e *outbox.Event, index int) error {
			if want := keys[index]; e.AggregateKey() != want {
				t.Errorf("%s: the key is %q, want %q", name, e.AggregateKey(), want)
			}
			handled <- to.Handle(ctx, e)
			return nil
		}))
		if err != nil {
			t.Fatal(err)
		}
		pgtest.Run(t, w)
		for range keys {
			if err := <-handled; err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
	}
	run("first", first, middle)
	run("middle", middle, last)
	run("last", last, nil)

	stored := value[int](t, last.Pool, "SELECT count(*) FROM events.outbox WHERE payload #>> '{metadata,aggregate_key}' = ANY ($1)", keys)
	if want := len(keys) - 1; stored != want { // the UUID is stored only as the aggregate id
		t.Errorf("%d keys are in the metadata, want %d", stored, want)
	}
}

func TestKeyThatIsNotTheSubjects(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var received []*cloudevent.Event
	for _, key := range []string{`"43"`, `""`, `43`, `{}`} {
		e := newEvent(key)
		e.Subject = outbox.AggregateID("order", 42).String()
		e.Attributes = map[string]json.RawMessage{"aggregatekey": json.RawMessage(key)}
		received = append(received, e)
	}
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := inbox.Receive(t.Context(), tx, received...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	kept := value[int](t, db.Pool, `SELECT count(*) FROM events.outbox WHERE aggregate_id = events.aggregate_id('order', 42)
		AND payload #> '{metadata,cloudevent}' ? 'aggregatekey' AND NOT payload -> 'metadata' ? 'aggregate_key'`)
	if kept != len(received) {
		t.Errorf("stored %+v", events(t, db))
	}
}
