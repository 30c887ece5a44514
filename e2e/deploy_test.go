package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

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

// problems returns the problems of a kind that `outbox status` shows.
func (p *programs) problems(kind admin.ProblemKind) []admin.Problem {
	p.t.Helper()
	overview, err := admin.Look(p.t.Context(), p.db.Pool)
	if err != nil {
		p.t.Fatal(err)
	}
	return slices.DeleteFunc(overview.Problems, func(problem admin.Problem) bool { return problem.Kind != kind })
}

// deployed is a program with the subscribers of two releases.
type deployed struct {
	group    string
	old, new []string
	gains    string // the subscriber that the new release subscribes to Paid
}

var deploys = map[string]deployed{
	"a type in a named group":         {"shop", []string{"mail=Placed"}, []string{"mail=Placed", "mail=Paid"}, "mail"},
	"a wider type":                    {"shop", []string{"mail=Placed"}, []string{"mail=P*"}, "mail"},
	"a subscriber in a named group":   {"shop", []string{"mail=Placed"}, []string{"mail=Placed", "ledger=Paid"}, "ledger"},
	"a type of a lone subscriber":     {"", []string{"mail=Placed"}, []string{"mail=Placed", "mail=Paid"}, "mail"},
	"a type beside all types":         {"", []string{"all", "mail=Placed"}, []string{"all", "mail=Placed", "mail=Paid"}, "mail"},
	"a subscriber beside a lone one":  {"", []string{"all"}, []string{"all", "ledger=Paid"}, "ledger"},
	"a subscriber beside several old": {"", []string{"all", "mail=Placed"}, []string{"all", "mail=Placed", "ledger=Paid"}, "ledger"},
}

// eachDeploy runs a test for each way to add a subscription, beside a relay that takes all types.
func eachDeploy(t *testing.T, test func(t *testing.T, p *programs, d deployed)) {
	t.Parallel()
	for name, d := range deploys {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			p.start(outbox.Config{Group: "relay"}, "relay")
			test(t, p, d)
		})
	}
}

// gotInOrder stops a worker once a subscriber has n events, and checks that it got each once.
func (p *programs) gotInOrder(w *running, subscriber string, n int) {
	p.t.Helper()
	p.wait(p.t, subscriber, n)
	p.rows(0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	p.stop(w)
	p.exactly(subscriber, n)
	if _, inOrder := p.total(subscriber); !inOrder {
		p.t.Errorf("%s got events out of order", subscriber)
	}
}

func TestRollingDeploy(t *testing.T) {
	eachDeploy(t, func(t *testing.T, p *programs, d deployed) {
		cfg := outbox.Config{Group: d.group}
		old := p.start(cfg, d.old...)
		p.publishType("Paid", 3) // No subscriber of this program wants these yet.
		p.allPublished()
		standby := p.start(cfg, d.new...)
		p.publishType("Paid", 20)
		p.allPublished()
		p.stop(old)
		p.publishType("Paid", 10)
		p.gotInOrder(standby, d.gains, 30)
		p.rows(0, "EXISTS (SELECT FROM events.outbox_period WHERE awaited <> '{}')")
	})
}

func TestRollingDeployWithALateCommit(t *testing.T) {
	eachDeploy(t, func(t *testing.T, p *programs, d deployed) {
		cfg := outbox.Config{Group: d.group}
		old := p.start(cfg, d.old...)
		late, err := p.db.Connect(t).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, err = late.Exec(t.Context(), insertTyped, "Paid", 2, 7)
		if err != nil {
			t.Fatal(err)
		}
		p.publishType("Paid", 3)
		p.allPublished()
		standby := p.start(cfg, d.new...)
		err = late.Commit(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		p.allPublished()
		p.stop(old)
		p.gotInOrder(standby, d.gains, 2)
	})
}

func TestCanary(t *testing.T) {
	eachDeploy(t, func(t *testing.T, p *programs, d deployed) {
		cfg := outbox.Config{Group: d.group}
		old := p.start(cfg, d.old...)
		rollBack := func(events int) {
			p.stop(p.start(cfg, d.new...))
			p.publishType("Paid", events)
			p.allPublished()
			pgtest.Eventually(t, func() error {
				problems := p.problems(admin.ProblemAwaited)
				if len(problems) != 1 || problems[0].Events != int64(events) || !strings.HasSuffix(problems[0].Subscriber, d.gains) {
					return fmt.Errorf("want %d events that wait for %s, got %+v", events, d.gains, problems)
				}
				return nil
			})
		}

		rollBack(4)
		ended, err := admin.ForgetStandby(t.Context(), p.db.Pool, d.group)
		if err != nil || len(ended) != 1 || ended[0].Events.N != 4 {
			t.Fatalf("ended %+v, error %v", ended, err)
		}
		if problems := p.problems(admin.ProblemAwaited); len(problems) > 0 {
			t.Errorf("the problem stays: %+v", problems)
		}

		rollBack(5)
		p.stop(old)
		p.gotInOrder(p.start(cfg, d.new...), d.gains, 5)
	})
}

func TestStrayProgramHoldsUpNothing(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	p.start(cfg, "mail")
	p.start(cfg, "stray")
	p.publish(10)
	p.allPublished()
	p.db.Exec(t, "DELETE FROM events.outbox")
	p.rows(0, "true")
}

// TestOldReleaseWinsBack has the old release take over again while a replica of the new one is
// cut off. That replica misses no event of its added type, and gets none twice.
func TestOldReleaseWinsBack(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"shop", ""} {
		t.Run("group "+group, func(t *testing.T) {
			p := newPrograms(t)
			p.start(outbox.Config{Group: "relay"}, "relay")
			proxy := p.db.Proxy(t)
			behind := &programs{t: t, db: p.db.At(p.db.Through(t, proxy))}
			cfg := outbox.Config{Group: group, PollInterval: time.Second}
			newer := behind.start(cfg, "mail=Placed", "mail=Paid")
			p.publishType("Paid", 3)
			p.allPublished()
			behind.wait(t, "mail", 3)
			old := p.start(cfg, "mail=Placed")

			proxy.Cut()
			waitHealth(t, old, "the takeover", func(h outbox.Health) bool { return h.Partitions > 0 })
			p.rows(3, "NOT EXISTS (SELECT FROM events.outbox_subscriber WHERE walked IS NOT NULL)")
			p.publishType("Paid", 4)
			p.allPublished()
			p.stop(old)
			proxy.Heal()
			behind.gotInOrder(newer, "mail", 7)
		})
	}
}

// TestReplicasClaimTogether has two replicas take over at once, while more events wait for their
// type than one transaction claims.
func TestReplicasClaimTogether(t *testing.T) {
	p := newPrograms(t)
	const events = 4000
	old := p.start(outbox.Config{}, "mail=Placed")
	p.db.Exec(t, insertTyped, "Paid", events, events)
	p.allPublished()
	// A slow claim lets the second replica arrive during the first page.
	p.db.Exec(t, `CREATE FUNCTION public.slow() RETURNS trigger LANGUAGE plpgsql AS
		$$ BEGIN PERFORM pg_sleep(0.4) WHERE EXISTS (SELECT FROM gone WHERE subscriber = ''); RETURN NULL; END $$`)
	p.db.Exec(t, "CREATE TRIGGER slow AFTER DELETE ON events.outbox_owed REFERENCING OLD TABLE AS gone EXECUTE FUNCTION public.slow()")
	first := p.start(outbox.Config{}, "mail=Placed", "mail=Paid")
	second := p.start(outbox.Config{}, "mail=Placed", "mail=Paid")
	p.stop(old)
	p.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT aggregate_type, aggregate_id, event_type, payload FROM events.outbox ORDER BY id DESC LIMIT 100`)
	p.wait(t, "mail", events+100)
	p.stop(first)
	p.gotInOrder(second, "mail", events+100)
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

func TestDroppedTypeFreesItsAggregates(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	old := p.startFailing(cfg, errors.New("broken"))
	p.publishType("Bad", 1)
	p.publishType("Good", 1)
	p.rows(1, "id IN (SELECT outbox_id FROM events.outbox_owed)")
	p.stop(old)
	p.db.Exec(t, "UPDATE events.outbox_owed SET next_retry_at = now() + interval '1 day'")
	p.start(cfg, "mail=Good")
	p.wait(t, "mail", 1)
	p.rows(1, "id IN (SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at = 'infinity')")
}

func TestNewSubscriberInheritsNoDeadLetter(t *testing.T) {
	t.Parallel()
	for name, program := range map[string]deployed{
		"in the same program": {new: []string{"mail=Bad", "mail=Good", "ledger"}},
		"in a named group":    {group: "books", new: []string{"ledger"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			lone := p.startFailing(outbox.Config{}, outbox.Undeliverable(errors.New("broken")))
			p.publishType("Bad", 1)
			p.publishType("Good", 1)
			p.rows(2, "next_retry_at = 'infinity' OR published_at IS NOT NULL")
			p.stop(lone)
			w := p.start(outbox.Config{Group: program.group}, program.new...)
			// This event has the same aggregate, so a redelivered dead letter would arrive before
			// it.
			p.publishType("Other", 1)
			p.rows(1, "event_type = 'Other' AND EXISTS (SELECT FROM events.outbox_mark m WHERE m.subscriber LIKE '%ledger' AND get_bit(m.bits, id::int) = 1)")
			p.stop(w)
			p.exactly("ledger", 1)
			p.deadLetters(1)
		})
	}
}
