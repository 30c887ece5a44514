package status_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestLook(t *testing.T) {
	t.Parallel()

	t.Run("nobody delivers", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		fixture.AddEvent(t, db, 1, fixture.IsPending)
		if o := fixture.ReadOverview(t, db); o.Verdict != status.Bad || o.Headline != "Nobody delivers" ||
			!strings.Contains(o.Summary, "1 event is safe") || o.Pending != 1 {
			t.Errorf("unexpected overview: %+v", o)
		}
	})

	t.Run("one event of one subscriber fails", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		order := uuid.New()
		fixture.RunWorker(t, db, map[string]outbox.HandlerFunc{"ledger": func(_ context.Context, e *outbox.Event) error {
			if e.Type == "Closed" {
				return errors.New("period 2026-11 is closed")
			}
			return nil
		}})
		if o := fixture.ReadOverview(t, db); o.Verdict != status.Well || o.Headline != "Ready for the first event" {
			t.Errorf("at the start: %s %s", o.Verdict, o.Headline)
		}
		failing := fixture.Publish(t, db, "Closed", order)
		fixture.WaitUntil(t, "the event has failed", func() bool { return fixture.ReadOverview(t, db).Retrying == 1 })
		waiting := fixture.Publish(t, db, "Paid", order)
		fixture.Publish(t, db, "Paid", uuid.New())
		fixture.WaitUntil(t, "the rates are recorded", func() bool { return fixture.ReadOverview(t, db).Rates.Published.Now() > 0 })

		o := fixture.ReadOverview(t, db)
		if o.Verdict != status.Warn || len(o.Problems) != 1 || o.Held != 1 || o.Pending != 0 ||
			!strings.Contains(o.Summary, "the first event becomes a dead letter on ") {
			t.Fatalf("unexpected overview: %+v", o)
		}
		p := o.Problems[0]
		if p.Title != "One “order” aggregate is blocked for ledger" || p.Event != failing || p.Holds != 1 ||
			p.HoldsWhat != "later event of this aggregate" ||
			!strings.HasPrefix(p.Text, "Closed 1 has failed once. The next attempt is in ") || p.Errors[0].Text != "period 2026-11 is closed" {
			t.Errorf("unexpected problem: %+v", p)
		}
		if s := o.Subscribers[0]; s.Name != "ledger" || s.Failing != 1 || s.Calls.Failed.Now() == 0 || len(s.Types) != 2 {
			t.Errorf("%+v", s)
		}
		held, err := inspect.List(t.Context(), db.Pool, inspect.Filter{State: states.Held}, states.Page{Limit: 10})
		if err != nil || len(held.Events) != 1 || held.Events[0].ID != waiting || held.Events[0].BlockedBy != failing {
			t.Errorf("got %+v, error %v", held, err)
		}
		d, err := inspect.Show(t.Context(), db.Pool, failing)
		if err != nil || d.Attempts != 1 || len(d.Failures) != 1 ||
			d.Failures[0].Subscriber != "ledger" || d.Failures[0].Error != "period 2026-11 is closed" {
			t.Errorf("got %+v, error %v", d, err)
		}

		parts := fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Retrying})
		if n, err := actions.Pass(t.Context(), db.Pool, parts, actions.Order{By: "ana"}); err != nil || n.Parts != 1 {
			t.Fatalf("got %d, error %v", n.Parts, err)
		}
		fixture.WaitUntil(t, "the later event has passed", func() bool { return fixture.EventStates(t, db)[waiting] == states.Published })
		d, err = inspect.Show(t.Context(), db.Pool, failing)
		if err != nil || d.State != states.Dead || d.Attempts != 1 || len(d.Actions) != 1 ||
			d.Actions[0].By != "ana" || d.Actions[0].Verb != inspect.VerbPass {
			t.Errorf("got %+v, error %v", d, err)
		}
	})

	t.Run("one of several subscribers fails everything", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		order := uuid.New()
		fixture.RunWorker(t, db, map[string]outbox.HandlerFunc{
			"crm": func(context.Context, *outbox.Event) error { return nil },
			"mail": func(_ context.Context, e *outbox.Event) error {
				// The UUIDs share a prefix, which must not end up in the problem's filter.
				return fmt.Errorf("500 no address d0f59256-74ae-55d1-912a-%012d", e.ID)
			},
		})
		first := fixture.Publish(t, db, "Placed", order)
		fixture.WaitUntil(t, "mail has failed", func() bool { return fixture.ReadOverview(t, db).Retrying == 1 })
		fixture.Publish(t, db, "Paid", order)
		fixture.Publish(t, db, "Placed", uuid.New())
		fixture.Publish(t, db, "Placed", uuid.New())
		fixture.WaitUntil(t, "mail has failed all", func() bool { return fixture.ReadOverview(t, db).Retrying == 3 })
		fixture.WaitUntil(t, "the rates are recorded", func() bool { return fixture.ReadOverview(t, db).Subscribers[0].FailsSince != nil })
		o := fixture.ReadOverview(t, db)
		if len(o.Problems) != 1 || o.Problems[0].Title != "mail is failing with status 500" ||
			o.Problems[0].Events != 3 || o.Problems[0].Filter.ErrorContains != "500 no address" {
			t.Fatalf("%+v", o.Problems)
		}

		// Pass makes the first event a dead letter, which unblocks the next event of its aggregate.
		n, err := actions.Pass(t.Context(), db.Pool, []states.Part{{Event: first, Subscriber: "mail"}}, actions.Order{})
		if err != nil || n.Parts != 1 {
			t.Fatalf("got %d, error %v", n.Parts, err)
		}
		fixture.WaitUntil(t, "the second event has failed too", func() bool { return fixture.ReadOverview(t, db).Retrying == 3 })
		if o := fixture.ReadOverview(t, db); o.Dead != 1 || len(o.Problems) != 2 ||
			o.Problems[1].Kind != status.ProblemWithdrawn || o.Withdrawn != 1 {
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
	fixture.RunWorker(t, db, map[string]outbox.HandlerFunc{"ledger": func(context.Context, *outbox.Event) error {
		<-release
		return nil
	}})
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		VALUES ('order', gen_random_uuid(), 'Paid', '{"data": 1}', now() - interval '6 s')`)
	if o := fixture.ReadOverview(t, db); strings.Contains(o.Summary, "Every event is delivered") {
		t.Errorf("while an event waits: %s", o.Summary)
	}
	close(release)
	fixture.WaitUntil(t, "the rates are recorded", func() bool { return fixture.ReadOverview(t, db).Rates.Published.Now() > 0 })
	db.Exec(t, "DELETE FROM events.outbox")
	if o := fixture.ReadOverview(t, db); o.Headline != "Healthy" {
		t.Errorf("after an archive: %s", o.Headline)
	}
}
