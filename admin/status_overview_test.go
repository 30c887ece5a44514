package admin_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/states"
)

// waitUntil polls condition, and fails the test if it is still false after 30 seconds.
func waitUntil(t *testing.T, description string, condition func() bool) {
	t.Helper()
	began := time.Now()
	for !condition() {
		if time.Since(began) > 30*time.Second {
			t.Fatalf("timed out waiting until %s", description)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func publish(t *testing.T, db *pgtest.DB, eventType string, aggregate uuid.UUID) (id int64) {
	t.Helper()
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) (err error) {
		id, err = outbox.Publish(t.Context(), tx, outbox.Message{
			AggregateType: "order",
			AggregateID:   aggregate,
			EventType:     eventType,
			Data:          1,
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// runWorker runs a worker until the test ends.
func runWorker(t *testing.T, db *pgtest.DB, subscribers map[string]outbox.HandlerFunc) {
	t.Helper()
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL})
	if err != nil {
		t.Fatal(err)
	}
	for name, handle := range subscribers {
		_ = w.Subscribe(outbox.AnyType, name, handle)
	}
	pgtest.Run(t, w)
}

func TestLook(t *testing.T) {
	t.Parallel()

	t.Run("nobody delivers", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		addEvent(t, db, 1, isPending)
		if o := readOverview(t, db); o.Verdict != admin.Bad || o.Headline != "Nobody delivers" ||
			!strings.Contains(o.Summary, "1 event is safe") || o.Pending != 1 {
			t.Errorf("unexpected overview: %+v", o)
		}
	})

	t.Run("one event of one subscriber fails", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		order := uuid.New()
		runWorker(t, db, map[string]outbox.HandlerFunc{"ledger": func(_ context.Context, e *outbox.Event) error {
			if e.Type == "Closed" {
				return errors.New("period 2026-11 is closed")
			}
			return nil
		}})
		if o := readOverview(t, db); o.Verdict != admin.Well || o.Headline != "Ready for the first event" {
			t.Errorf("at the start: %s %s", o.Verdict, o.Headline)
		}
		failing := publish(t, db, "Closed", order)
		waitUntil(t, "the event has failed", func() bool { return readOverview(t, db).Retrying == 1 })
		waiting := publish(t, db, "Paid", order)
		publish(t, db, "Paid", uuid.New())
		waitUntil(t, "the rates are recorded", func() bool { return readOverview(t, db).Rates.Published.Now() > 0 })

		o := readOverview(t, db)
		if o.Verdict != admin.Warn || len(o.Problems) != 1 || o.Held != 1 || o.Pending != 0 ||
			!strings.Contains(o.Summary, "the first event becomes a dead letter on ") {
			t.Fatalf("unexpected overview: %+v", o)
		}
		p := o.Problems[0]
		if p.Title != "One “order” aggregate is blocked" || p.Event != failing || p.Holds != 1 ||
			p.HoldsWhat != "later event of this aggregate" ||
			!strings.HasPrefix(p.Text, "Closed 1 has failed once. The next attempt is in ") || p.Errors[0].Text != "period 2026-11 is closed" {
			t.Errorf("unexpected problem: %+v", p)
		}
		if s := o.Subscribers[0]; s.Name != "ledger" || s.Failing != 1 || s.Calls.Failed.Now() == 0 || len(s.Types) != 2 {
			t.Errorf("%+v", s)
		}
		held, err := admin.List(t.Context(), db.Pool, admin.Filter{State: states.Held}, states.Page{Limit: 10})
		if err != nil || len(held.Events) != 1 || held.Events[0].ID != waiting || held.Events[0].BlockedBy != failing {
			t.Errorf("got %+v, error %v", held, err)
		}
		d, err := admin.Show(t.Context(), db.Pool, failing)
		if err != nil || d.Attempts != 1 || len(d.Failures) != 1 ||
			d.Failures[0].Subscriber != "ledger" || d.Failures[0].Error != "period 2026-11 is closed" {
			t.Errorf("got %+v, error %v", d, err)
		}

		parts := findParts(t, db.Pool, admin.Filter{State: states.Retrying})
		if n, err := admin.Pass(t.Context(), db.Pool, parts, admin.Order{By: "ana"}); err != nil || n != 1 {
			t.Fatalf("got %d, error %v", n, err)
		}
		waitUntil(t, "the later event has passed", func() bool { return eventStates(t, db)[waiting] == states.Published })
		d, err = admin.Show(t.Context(), db.Pool, failing)
		if err != nil || d.State != states.Dead || d.Attempts != 1 || len(d.Actions) != 1 ||
			d.Actions[0].By != "ana" || d.Actions[0].Verb != admin.VerbPass {
			t.Errorf("got %+v, error %v", d, err)
		}
	})

	t.Run("one of several subscribers fails everything", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		order := uuid.New()
		runWorker(t, db, map[string]outbox.HandlerFunc{
			"crm": func(context.Context, *outbox.Event) error { return nil },
			"mail": func(_ context.Context, e *outbox.Event) error {
				// The UUIDs share a prefix, which must not end up in the problem's filter.
				return fmt.Errorf("500 no address d0f59256-74ae-55d1-912a-%012d", e.ID)
			},
		})
		first := publish(t, db, "Placed", order)
		waitUntil(t, "mail has failed", func() bool { return readOverview(t, db).Retrying == 1 })
		publish(t, db, "Paid", order)
		publish(t, db, "Placed", uuid.New())
		publish(t, db, "Placed", uuid.New())
		waitUntil(t, "mail has failed all", func() bool { return readOverview(t, db).Retrying == 3 })
		waitUntil(t, "the rates are recorded", func() bool { return readOverview(t, db).Subscribers[0].FailsSince != nil })
		o := readOverview(t, db)
		if len(o.Problems) != 1 || o.Problems[0].Title != "mail is failing with status 500" ||
			o.Problems[0].Events != 3 || o.Problems[0].Filter.ErrorContains != "500 no address" {
			t.Fatalf("%+v", o.Problems)
		}

		// Pass makes the first event a dead letter, which unblocks the next event of its aggregate.
		n, err := admin.Pass(t.Context(), db.Pool, []states.Part{{Event: first, Subscriber: "mail"}}, admin.Order{})
		if err != nil || n != 1 {
			t.Fatalf("got %d, error %v", n, err)
		}
		waitUntil(t, "the second event has failed too", func() bool { return readOverview(t, db).Retrying == 3 })
		if o := readOverview(t, db); o.Dead != 1 || len(o.Problems) != 2 ||
			o.Problems[1].Title != "1 dead letter" || o.Problems[1].Event != first {
			t.Errorf("%+v", o.Problems)
		}
	})
}

// The summary must not claim prompt delivery while an event is late. An outbox that the archive has
// emptied must not look unused.
func TestHealthySaysOnlyWhatIsTrue(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	release := make(chan struct{})
	runWorker(t, db, map[string]outbox.HandlerFunc{"ledger": func(context.Context, *outbox.Event) error {
		<-release
		return nil
	}})
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		VALUES ('order', gen_random_uuid(), 'Paid', '{"data": 1}', now() - interval '6 s')`)
	if o := readOverview(t, db); strings.Contains(o.Summary, "Every event is delivered") {
		t.Errorf("while an event waits: %s", o.Summary)
	}
	close(release)
	waitUntil(t, "the rates are recorded", func() bool { return readOverview(t, db).Rates.Published.Now() > 0 })
	db.Exec(t, "DELETE FROM events.outbox")
	if o := readOverview(t, db); o.Headline != "Healthy" {
		t.Errorf("after an archive: %s", o.Headline)
	}
}
