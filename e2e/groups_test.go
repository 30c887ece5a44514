package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

// programs starts workers on one database, and records the events that their subscribers receive.
type programs struct {
	got
	t  *testing.T
	db *pgtest.DB
}

func newPrograms(t *testing.T) *programs {
	t.Parallel()
	return &programs{t: t, db: pgtest.Database(t)}
}

// start runs a worker with subscribers such as "mail" or "mail=Paid": see also [declared].
func (p *programs) start(cfg outbox.Config, subscribers ...string) *running {
	p.t.Helper()
	cfg.DatabaseURL = p.db.URL
	return startWorker(p.t, cfg, func(w *outbox.Worker) {
		for _, s := range subscribers {
			s, options := declared(s)
			name, eventType, _ := strings.Cut(s, "=")
			take := func(_ context.Context, e *outbox.Event) error { p.take(name, e); return nil }
			w.Subscribe(cmp.Or(eventType, outbox.AnyType), name, outbox.HandlerFunc(take), options...)
		}
	})
}

// declared splits the declarations off a subscription. "mail=Paid<ledger" declares a move from
// ledger, and "mail=Paid<!ledger" that the two are unrelated.
func declared(text string) (subscription string, options []outbox.SubscribeOption) {
	parts := strings.Split(text, "<")
	for _, giver := range parts[1:] {
		option := outbox.WithFormerSubscriber(giver)
		if giver, isUnrelated := strings.CutPrefix(giver, "!"); isUnrelated {
			option = outbox.WithUnrelatedSubscriber(giver)
		}
		options = append(options, option)
	}
	return parts[0], options
}

func (p *programs) stop(w *running) {
	p.t.Helper()
	if err := w.stop(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *programs) publish(n int) {
	p.t.Helper()
	if _, err := p.db.Pool.Exec(p.t.Context(), insertMany, n, 7); err != nil {
		p.t.Fatal(err)
	}
}

func (p *programs) rows(n int, where string) { p.t.Helper(); eventually(p.t, p.db.Pool, n, where) }

// exactly checks that the subscriber received exactly n events, and that no event was redelivered.
// Call it after the workers have stopped.
func (p *programs) exactly(subscriber string, n int) {
	p.t.Helper()
	if have, _ := p.total(subscriber); have != n {
		p.t.Errorf("%s got %d events, want exactly %d", subscriber, have, n)
	}
	if p.again != 0 {
		p.t.Errorf("%d deliveries were repeated, want 0: each subscriber gets an event once", p.again)
	}
}

// insertTyped publishes $2 events of type $1, in $3 aggregates.
const insertTyped = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'order', md5((i % $3::int)::text)::uuid, $1, '{"version": 1, "data": {}}' FROM generate_series(1, $2::int) i`

func (p *programs) publishType(eventType string, n int) {
	p.t.Helper()
	p.db.Exec(p.t, insertTyped, eventType, n, 7)
}

// allPublished waits until every group has passed every event.
func (p *programs) allPublished() {
	p.t.Helper()
	p.rows(0, "published_at IS NULL")
}

// awaitUnclaimed waits until exactly n events have no subscriber, and so are still unpublished.
func (p *programs) awaitUnclaimed(n int) {
	p.t.Helper()
	p.rows(n, "published_at IS NULL AND id IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = '')")
}

// problems returns the problems of a kind that `outbox status` shows.
func (p *programs) problems(kind status.ProblemKind) []status.Problem {
	p.t.Helper()
	overview, err := status.Look(p.t.Context(), p.db.Pool)
	if err != nil {
		p.t.Fatal(err)
	}
	return slices.DeleteFunc(overview.Problems, func(problem status.Problem) bool { return problem.Kind != kind })
}

// gotInOrder stops a worker once a subscriber has n events, and checks that it got each once.
func (p *programs) gotInOrder(w *running, subscriber string, n int) {
	p.t.Helper()
	p.wait(p.t, subscriber, n)
	p.rows(0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	p.stop(w)
	p.exactly(subscriber, n)
	if _, inOrder := p.total(subscriber); !inOrder {
		p.t.Errorf("%s got the events %v of one aggregate, want them in ascending order", subscriber, p.outOfOrder(subscriber))
	}
}

// startFailing runs a worker whose subscriber "mail" handles type Good, and fails type Bad.
func (p *programs) startFailing(cfg outbox.Config, failure error) *running {
	p.t.Helper()
	cfg.DatabaseURL = p.db.URL
	return startWorker(p.t, cfg, func(w *outbox.Worker) {
		for _, eventType := range []string{"Bad", "Good"} {
			w.Subscribe(eventType, "mail", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				if e.Type == "Bad" {
					return failure
				}
				p.take("mail", e)
				return nil
			}))
		}
	})
}

func TestGroupThatIsDown(t *testing.T) {
	p := newPrograms(t)
	p.stop(p.start(outbox.Config{Group: "relay"}, "relay"))
	p.start(outbox.Config{Group: unnamed}, "billing")
	p.publish(3000)
	p.wait(t, "billing", 3000)
	p.db.Exec(t, "DELETE FROM events.outbox")
	p.rows(3000, "published_at IS NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	for _, n := range []int{3010, 3020} {
		relay := p.start(outbox.Config{Group: "relay"}, "relay")
		p.publish(10)
		p.wait(t, "relay", n)
		p.stop(relay)
	}
	p.rows(0, "published_at IS NULL")
	p.exactly("relay", 3020)
	p.db.Exec(t, "DELETE FROM events.outbox")
	p.rows(0, "true")
}

func TestGroupStartsSince(t *testing.T) {
	p := newPrograms(t)
	p.publish(12_000) // more than one slice of a backfill
	p.db.Exec(t, "UPDATE events.outbox SET published_at = now() - CASE WHEN id <= 11900 THEN 3 ELSE 1 END * interval '1 day' WHERE id <= 11990")
	now := p.start(outbox.Config{Group: "now"}, "now")
	p.wait(t, "now", 10)
	p.stop(now)
	for i, days := range []int{2, 30} { // only the first start counts
		past := p.start(outbox.Config{Group: "past", Since: time.Now().AddDate(0, 0, -days)}, "past")
		p.publish(1)
		p.wait(t, "past", 101+i)
		p.stop(past)
		log := past.log.String()
		if i == 0 && !strings.Contains(log, "subscriber_preparing") {
			t.Errorf("the log shows no progress:\n%s", log)
		}
	}
	p.exactly("now", 10)
	p.exactly("past", 102)
}

func TestGroupsPublishTogether(t *testing.T) {
	p := newPrograms(t)
	p.stop(p.start(outbox.Config{Group: "mail"}, "mail=Mail_*"))
	billing := p.start(outbox.Config{Group: "billing"}, "billing=Paid")
	for _, eventType := range []string{"Mail_Sent", "Paid", "MailXSent"} {
		publish1(t, p.db.Pool, newMessage(eventType))
	}
	p.rows(1, "published_at IS NOT NULL AND event_type = 'Paid'")
	p.awaitUnclaimed(1)
	p.stop(billing)
	p.rows(2, "published_at IS NULL")
	p.rows(1, "event_type = 'MailXSent' AND id = (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = '')")
	if log := billing.log.String(); strings.Count(log, "no_subscriber") != 1 {
		t.Errorf("one type has no subscriber:\n%s", log)
	}
	p.start(outbox.Config{Group: "mail"}, "mail=Mail*")
	p.wait(t, "mail", 2)
	p.rows(0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
}

func TestGroupWithAHookPublishesAlone(t *testing.T) {
	p := newPrograms(t)
	p.db.Exec(t, "CREATE TABLE public.copies (id BIGINT PRIMARY KEY CONSTRAINT picky CHECK (id <> 5))")
	hook := func(ctx context.Context, tx pgx.Tx, ids []int64) error {
		_, err := tx.Exec(ctx, "INSERT INTO public.copies SELECT unnest($1::bigint[])", ids)
		return err
	}
	p.stop(p.start(outbox.Config{Group: "late"}, "late"))
	audited := p.start(outbox.Config{Group: "audited", OnPublished: hook}, "audited")
	p.publish(20)
	p.wait(t, "audited", 20)
	p.start(outbox.Config{Group: "late"}, "late")
	p.rows(19, "published_at IS NOT NULL AND id IN (SELECT id FROM public.copies)")
	pgtest.Eventually(t, func() error {
		if why := audited.Health().Reason; !strings.Contains(why, "cannot be marked") || !strings.Contains(why, "event 5") {
			return fmt.Errorf("the worker reports %q", why)
		}
		return nil
	})
	p.db.Exec(t, "ALTER TABLE public.copies DROP CONSTRAINT picky")
	p.rows(20, "published_at IS NOT NULL AND id IN (SELECT id FROM public.copies)")
}

func TestGroupsThatCannotWorkTogether(t *testing.T) {
	t.Parallel()
	hook := func(context.Context, pgx.Tx, []int64) error { return nil }
	for says, c := range map[string]struct{ first, second outbox.Config }{
		"only one group can":       {outbox.Config{Group: "x", OnPublished: hook}, outbox.Config{Group: "y", OnPublished: hook}},
		"has OnPublished":          {outbox.Config{Group: "x", OnPublished: hook}, outbox.Config{Group: unnamed, OnPublished: hook}},
		"the unnamed group audits": {outbox.Config{Group: unnamed, OnPublished: hook}, outbox.Config{Group: "y", OnPublished: hook}},
		"outbox subscriber rename": {outbox.Config{Group: unnamed}, outbox.Config{Group: "a"}},
	} {
		t.Run(says, func(t *testing.T) {
			p := newPrograms(t)
			p.start(c.first, "a/b")
			c.second.Pool = appPool(t, p.db)
			w, err := outbox.NewWorker(configure(t, c.second))
			if err != nil {
				t.Fatal(err)
			}
			_, h := collect()
			w.Subscribe(outbox.AnyType, "b", h)
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			defer cancel()
			if err := w.Run(ctx); err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("Run returns %v", err)
			}
		})
	}
}

func TestLockedEventDelaysOnlyItsStamp(t *testing.T) {
	p := newPrograms(t)
	p.publish(20)
	lock := p.db.Connect(t)
	if _, err := lock.Exec(t.Context(), "BEGIN; SELECT FROM events.outbox WHERE id = 3 FOR UPDATE"); err != nil {
		t.Fatal(err)
	}
	first := p.start(outbox.Config{}, "a", "b")
	p.rows(19, "published_at IS NOT NULL")
	p.stop(first)
	if _, err := lock.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	// The subscriber's mark is set, so it must not receive the event again.
	second := p.start(outbox.Config{}, "a")
	p.rows(20, "published_at IS NOT NULL")
	p.stop(second)
	p.exactly("a", 20)
}

func TestWorkerRegistersAgain(t *testing.T) {
	p := newPrograms(t)
	p.start(outbox.Config{Group: "billing"}, "billing")
	p.db.Exec(t, "DELETE FROM events.outbox_subscriber")
	p.publish(5)
	p.rows(5, "published_at IS NOT NULL")
	p.wait(t, "billing", 5)
}
