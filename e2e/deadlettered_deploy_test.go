package e2e_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/worker/sampler"
)

// watchedDeploy runs versions of a service, and records the signals from which alerts are derived.
type watchedDeploy struct {
	t       *testing.T
	db      *pgtest.DB
	pooled  bool
	workers []*running
	events  chan *outbox.Event
	handler outbox.Handler

	mu                      sync.Mutex
	deadLettered, noHandler []string
	settledDead             int
}

func newWatchedDeploy(t *testing.T, pooled bool) *watchedDeploy {
	d := &watchedDeploy{t: t, db: pgtest.Database(t), pooled: pooled}
	d.events, d.handler = collect()
	return d
}

// start runs a worker whose subscriptions have the form SUBSCRIBER=TYPE.
func (d *watchedDeploy) start(group string, subscriptions ...string) *running {
	cfg := outbox.Config{DatabaseURL: d.db.URL, Group: group, Pooled: d.pooled, PollInterval: time.Second}
	cfg.Observer.DeadLettered = func(letter outbox.DeadLetter) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.deadLettered = append(d.deadLettered, letter.Event.Type)
	}
	cfg.Observer.Called = func(c outbox.Call) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if c.Result == outbox.ResultNoHandler {
			d.noHandler = append(d.noHandler, c.Event.Type)
		}
	}
	cfg.Observer.Settled = func(b outbox.SettledBatch) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.settledDead += b.Dead
	}
	w := startWorker(d.t, cfg, func(w *outbox.Worker) {
		for _, s := range subscriptions {
			name, eventType, _ := strings.Cut(s, "=")
			_ = w.Subscribe(eventType, name, d.handler)
		}
	})
	d.workers = append(d.workers, w)
	return w
}

// checkReported stops the workers, and checks that each signal has reported only one event.
func (d *watchedDeploy) checkReported(eventType string) {
	d.t.Helper()
	var log string
	for _, w := range d.workers {
		_ = w.stop() // The cleanup reports the error.
		log += w.log.String()
	}
	expect.List(d.t, "calls of DeadLettered", d.deadLettered, []string{eventType})
	expect.List(d.t, "calls with ResultNoHandler", d.noHandler, []string{eventType})
	expect.Equal(d.t, "sum of SettledBatch.Dead", d.settledDead, 1)
	expect.Equal(d.t, "lines of no_subscriber", strings.Count(log, "no_subscriber"), 1)
	expect.Equal(d.t, "lines at the level error", strings.Count(log, `"level":"error"`), 0)
}

// An event is not reported as a dead letter while a standby subscribes to its type.
func TestDeployReportsNoDeadLetters(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		group, added string
		pooled       bool
		peer         string // the group of a second worker of the old version, if any
	}{
		"a type":                            {added: "ledger=Refund_Issued"},
		"a pattern":                         {added: "ledger=Refund_*"},
		"a subscriber":                      {added: "refunds=Refund_Issued"},
		"a type in the unnamed group":       {added: "ledger=Refund_Issued", group: unnamed},
		"a subscriber in the unnamed group": {added: "refunds=Refund_*", group: unnamed},
		"a type in a pooled group":          {added: "ledger=Refund_Issued", pooled: true},
		"a type beside two replicas":        {added: "ledger=Refund_Issued", peer: defaultGroup},
		"a type beside another group":       {added: "ledger=Refund_Issued", peer: "mail"},
	} {
		// begin starts both versions.
		begin := func(t *testing.T) (d *watchedDeploy, standby *running) {
			if c.pooled {
				withoutPooler(t, "a pooled worker has no ListenURL")
			}
			t.Parallel()
			d = newWatchedDeploy(t, c.pooled)
			d.start(c.group, "ledger=Paid")
			if c.peer != "" {
				d.start(c.peer, "ledger=Paid")
			}
			standby = d.start(c.group, "ledger=Paid", c.added)
			return d, standby
		}

		t.Run("the takeover of "+name, func(t *testing.T) {
			d, standby := begin(t)
			publish1(t, d.db.Pool, newMessage("Refund_Issued"))
			publish1(t, d.db.Pool, newMessage("Refund-Issued"))
			awaitFailures(t, d.db, 2, "dead")
			for _, w := range d.workers {
				expect.Equal(t, "the reason for degraded health", w.Health().Reason, "")
				if w != standby && w.group == standby.group {
					_ = w.stop() // The cleanup reports the error.
				}
			}
			for range 2 { // One refund is published during the takeover, and one after it.
				publish1(t, d.db.Pool, newMessage("Refund_Issued"))
				receive(t, d.events)
			}
			receive(t, d.events)
			d.checkReported("Refund-Issued")
		})

		t.Run("the rollback of "+name, func(t *testing.T) {
			d, standby := begin(t)
			m := newMessage("Refund_Issued")
			publish1(t, d.db.Pool, m)
			awaitFailures(t, d.db, 1, "dead")
			m.EventType = "Paid" // Its outcome shows that the workers are done with the refund.
			publish1(t, d.db.Pool, m)
			eventually(t, d.db.Pool, 1, "event_type = 'Paid' AND "+isDelivered)
			_ = standby.stop() // The cleanup reports the error.
			awaitRows(t, d.db.Pool, "events.outbox_replica", len(d.workers)-1,
				"expires_at > now() OR session_pid IN (SELECT pid FROM pg_stat_activity)")

			publish1(t, d.db.Pool, newMessage("Refund_Issued"))
			awaitFailures(t, d.db, 2, "dead")
			d.checkReported("Refund_Issued")
			expect.Equal(t, "dead letters in the metrics", d.sampleDead(standby.group), 2)
		})
	}
}

func (d *watchedDeploy) sampleDead(group string) int64 {
	var backlog admin.Backlog
	err := pgx.BeginFunc(d.t.Context(), d.db.Pool, func(tx pgx.Tx) (err error) {
		backlog, err = sampler.Count(d.t.Context(), tx, group)
		return err
	})
	expect.NoError(d.t, err)
	return backlog.Dead
}
