package e2e_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/migrations"
)

// adopted returns the specification's table after `outbox migrate up`. It has one published event,
// and a dead letter of type Paid and one of type Odd, each 20 days old.
func adopted(t *testing.T) *programs {
	t.Parallel()
	p := &programs{t: t, db: pgtest.EmptyDatabase(t)}
	specification, err := os.ReadFile("../migrations/testdata/specification.sql")
	if err != nil {
		t.Fatal(err)
	}
	p.db.Exec(t, "CREATE SCHEMA events; "+string(specification))
	p.publishType("Paid", 1)
	p.db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '40 days', occurred_at = now() - interval '40 days'")
	p.publishType("Paid", 1)
	p.publishType("Odd", 1)
	p.giveUp("published_at IS NULL")
	err = migrations.Apply(t.Context(), p.db.URL)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// giveUp fails events for the tenth time, as the specification's poller does.
func (p *programs) giveUp(where string) {
	p.t.Helper()
	p.db.Exec(p.t, `UPDATE events.outbox SET retry_count = 10, last_error = 'card declined',
		occurred_at = now() - interval '20 days', next_retry_at = now() - interval '1 day' WHERE `+where)
}

// deadLetters returns the dead letters, of which there must be n.
func (p *programs) deadLetters(n int) []admin.Part {
	p.t.Helper()
	parts, err := inspect.Find(p.t.Context(), p.db.Pool, inspect.Filter{State: admin.Dead})
	if err != nil {
		p.t.Fatalf("find the dead letters: %v", err)
	}
	if len(parts) != n {
		p.t.Fatalf("dead letters = %v, want %d of them", parts, n)
	}
	return parts
}

func (p *programs) retirePoller() {
	p.t.Helper()
	err := actions.Forget(p.t.Context(), p.db.Pool, groups.OwnPoller)
	if err != nil {
		p.t.Fatal(err)
	}
}

const untouchedDead = "published_at IS NULL AND next_retry_at = 'infinity' AND last_error = 'card declined'"

func TestAdoptedDeadLettersStayDead(t *testing.T) {
	p := adopted(t)
	p.publishType("Paid", 1)
	p.giveUp("id = 4") // after the migration
	billing := p.start(outbox.Config{Group: "billing"}, "billing=Paid")
	p.retirePoller()
	search := p.start(outbox.Config{Group: "search", Since: time.Now().AddDate(0, 0, -30)}, "search=Paid")
	replayed, err := actions.Replay(t.Context(), p.db.Pool, "billing/billing", actions.ReplayOptions{Since: time.Now().AddDate(0, 0, -30)})
	if err != nil {
		t.Fatalf("replay: %v", err)
	}
	if replayed.Events != 0 {
		t.Fatalf("replayed %d events, want 0: a replay leaves adopted dead letters alone", replayed.Events)
	}
	// This event has the same aggregate, so a redelivered dead letter would arrive before it.
	p.publishType("Paid", 1)
	p.rows(1, "id = 5 AND published_at IS NOT NULL")
	p.wait(t, "search", 1)
	p.exactly("billing", 1)
	p.exactly("search", 1)
	p.rows(3, untouchedDead)

	retried, err := actions.Retry(t.Context(), p.db.Pool, p.deadLetters(3), actions.Order{})
	if err != nil {
		t.Fatalf("retry: %v", err)
	}
	if retried.Parts != 2 {
		t.Fatalf("retried %d dead letters, want 2: those of the type Paid have subscribers", retried.Parts)
	}
	if retried.Unclaimed != 1 {
		t.Fatalf("%d dead letters are unclaimed, want 1: nobody subscribes to the type Odd", retried.Unclaimed)
	}
	p.rows(0, "id IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber <> '')")
	p.stop(search)
	p.stop(billing)
	p.exactly("search", 3)
	p.start(outbox.Config{Group: "billing"}, "billing=Paid", "billing=Odd")
	p.rows(0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	p.exactly("billing", 4)
}

func TestPilotLeavesEventsToThePoller(t *testing.T) {
	p := adopted(t)
	overview, err := status.Look(t.Context(), p.db.Pool)
	if err != nil || !strings.Contains(overview.Headline, "your own poller") {
		t.Fatalf("status says %+v, error %v", overview, err)
	}
	p.publishType("Paid", 5)
	p.publishType("Ticket", 1)
	drains(t, newDrainerOf(t, outbox.Config{DatabaseURL: p.db.URL, Group: "support"}, "Ticket"), 1, 0)
	p.rows(6, "published_at IS NULL AND next_retry_at IS NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	p.start(outbox.Config{Group: "support"}, "tickets=Ticket")
	if down := p.problems(status.ProblemDown); len(down) > 0 {
		t.Errorf("the poller counts as a group that is down: %+v", down)
	}

	// The operator retires the poller too early. Its events wait for the next subscriber.
	p.retirePoller()
	p.rows(1, "published_at IS NOT NULL AND event_type = 'Ticket'")
	p.awaitUnclaimed(5)
	p.start(outbox.Config{Group: "billing"}, "billing=Paid")
	p.wait(t, "billing", 5)
	p.rows(2, "published_at IS NULL")
	p.rows(2, untouchedDead)
}

// newDrainerOf returns a worker whose subscriber "tickets" takes one type.
func newDrainerOf(t *testing.T, cfg outbox.Config, eventType string) *outbox.Worker {
	w, err := outbox.NewWorker(configure(t, cfg))
	if err != nil {
		t.Fatal(err)
	}
	w.Subscribe(eventType, "tickets", outbox.HandlerFunc(takeEvent))
	return w
}

func TestUnnamedWorkerReplacesThePoller(t *testing.T) {
	p := adopted(t)
	p.publishType("Paid", 2)
	p.giveUp("id = 4")
	early := newDrainerOf(t, outbox.Config{DatabaseURL: p.db.URL, Group: unnamed}, "Paid")
	expect.Error(t, early.DryRun(t.Context()), "subscriber forget own-poller")
	_, err := early.Drain(t.Context())
	expect.Error(t, err, "subscriber forget own-poller")
	p.rows(1, "id = 5 AND published_at IS NULL")

	p.retirePoller()
	w := p.start(outbox.Config{Group: unnamed}, "billing=Paid")
	p.rows(1, "id = 5 AND published_at IS NOT NULL")
	p.stop(w)
	p.exactly("billing", 1)
	p.rows(3, untouchedDead)

	// Naming the group leaves all dead letters dead, including the one whose type it does not
	// subscribe to.
	_, err = actions.RenameGroup(t.Context(), p.db.Pool, "", "billing")
	if err != nil {
		t.Fatal(err)
	}
	w = p.start(outbox.Config{Group: "billing"}, "billing")
	p.publishType("Paid", 1)
	p.rows(1, "id = 6 AND published_at IS NOT NULL")
	p.stop(w)
	p.exactly("billing", 2)
	p.deadLetters(3)
}

func TestGroupWithAHookReplacesThePoller(t *testing.T) {
	p := adopted(t)
	p.db.Exec(t, "CREATE TABLE public.copies (id BIGINT PRIMARY KEY)")
	hook := func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		_, err := tx.Exec(ctx, "INSERT INTO public.copies SELECT unnest($1::bigint[])", ids)
		return err
	}
	p.publishType("Paid", 3)
	w := p.start(outbox.Config{Group: "billing", OnPublished: hook}, "billing=Paid")
	w.waitForLog("own_poller_publishes")
	p.wait(t, "billing", 3)
	p.retirePoller()
	p.rows(3, "published_at IS NOT NULL AND id IN (SELECT id FROM public.copies)")
}
