package e2e_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/operate/actions"
)

var transferPolls = flag.Int("transfer-polls", 30, "the length of a measurement of bytes, in polls of about a second")

const waitingEvents = 5000

// hosted is a service whose database bills each byte. Its subscriber N wants the type TypeN.
type hosted struct {
	t           *testing.T
	db          *pgtest.DB
	meter       *traffic.Meter
	cfg         outbox.Config
	subscribers int
	replicas    int
	polls       int // the length of a measurement
	readBudget  int
	handle      outbox.HandlerFunc
	options     []outbox.SubscribeOption
	workers     []*running
}

// newHosted describes one replica with 20 subscribers and the default intervals, behind a proxy.
func newHosted(t *testing.T) *hosted {
	h := &hosted{t: t, db: pgtest.Database(t), meter: traffic.NewMeter(), subscribers: 20, replicas: 1, polls: *transferPolls, readBudget: readBudget}
	h.cfg = outbox.Config{
		DatabaseURL:    h.metered(h.db.LikeNeon(t)),
		Group:          "billing",
		PollInterval:   time.Second,
		Retry:          outbox.Ladder(never),
		HandlerTimeout: never,
		ShutdownGrace:  time.Millisecond,
	}
	h.handle = failing(nil)
	return h
}

func (h *hosted) metered(address string) string { return h.db.At(address).MeteredBy(h.t, h.meter) }

func failing(err error) outbox.HandlerFunc {
	return func(context.Context, *outbox.Event) error { return err }
}

func hang(ctx context.Context, _ *outbox.Event) error { return pause.For(ctx, never) }

func (h *hosted) start() {
	for range h.replicas {
		h.workers = append(h.workers, startWorker(h.t, h.cfg, func(w *outbox.Worker) {
			for i := range h.subscribers {
				if err := w.Subscribe(fmt.Sprint("Type", i), fmt.Sprint("subscriber", i), h.handle, h.options...); err != nil {
					h.t.Fatal(err)
				}
			}
			if h.cfg.Audit {
				w.Subscribe("Later", "later", failing(nil))
			}
		}))
	}
}

// publishSQL spreads $1 events of half a kB over $2 aggregates and $3 types.
const publishSQL = `SELECT events.publish('order', g % $2, 'Type' || g % $3, jsonb_build_object('text', repeat('x', 450)))
	FROM generate_series(1, $1::int) g`

func (h *hosted) publish(events, aggregates, types int) {
	h.db.Exec(h.t, publishSQL, events, aggregates, types)
}

func (h *hosted) startWithBacklog() {
	h.start()
	h.publish(waitingEvents, waitingEvents, h.subscribers)
}

// stored returns the name by which operators know a subscriber.
func (h *hosted) stored(subscriber int) string {
	return groups.Stored(h.workers[0].group, fmt.Sprint("subscriber", subscriber))
}

func (h *hosted) replay() {
	if _, err := actions.Replay(h.t.Context(), h.db.Pool, h.stored(0), actions.ReplayOptions{Since: time.Unix(0, 0)}); err != nil {
		h.t.Fatal(err)
	}
}

// coverRescan lengthens the measurements, because the scan for due retries starts over once a
// minute.
func (h *hosted) coverRescan() { h.polls = max(h.polls, 65) }

// stallReplay delivers a backlog, and then replays it to another handler.
func (h *hosted) stallReplay(aggregates int, handle outbox.HandlerFunc) {
	h.coverRescan()
	var replaying atomic.Bool
	h.handle = func(ctx context.Context, e *outbox.Event) error {
		if replaying.Load() {
			return handle(ctx, e)
		}
		return nil
	}
	h.start()
	h.publish(waitingEvents, aggregates, 1)
	eventually(h.t, h.db.Pool, waitingEvents, "published_at IS NOT NULL")
	replaying.Store(true)
	h.replay()
}

func (h *hosted) pause(subscribers int) {
	for i := range subscribers {
		if _, err := actions.Pause(h.t.Context(), h.db.Pool, h.stored(i), actions.Order{}); err != nil {
			h.t.Fatal(err)
		}
	}
	h.measure(3)
}

// measure returns the traffic of the time in which the leader polls so often for scheduled events.
func (h *hosted) measure(polls int) traffic.Reading {
	h.meter.Reset()
	for poll := range polls {
		pgtest.Eventually(h.t, func() error {
			if got := h.meter.Read(); got.Statements["MoveDue"].Runs <= poll {
				return errors.New("the worker has stopped polling")
			}
			return nil
		})
	}
	return h.meter.Read()
}

// warmUp waits for the end of the start, and of the first read of the events. A slow machine needs
// minutes for that, because a statement may reload only one aggregate.
func (h *hosted) warmUp() {
	const polls = 18
	for total := 0; total < 3*waitingEvents; {
		reloads := h.measure(polls).Statements["ReloadLanes"].Runs
		if reloads <= 2*polls {
			return
		}
		total += reloads
	}
}

// readBudget is the number of rows and index entries that the server may read in a second. The
// planner reads so small a table whole for some lookups, but one pass a second over the bits of the
// later events does not fit.
const readBudget = 4 * waitingEvents

// rowsRead counts what the server has read in the outbox's tables. A session reports its counts
// about once a second.
func (h *hosted) rowsRead() (rows int) {
	err := h.db.Pool.QueryRow(h.t.Context(), `SELECT
		(SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'events')
		+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'events')`).Scan(&rows)
	if err != nil {
		h.t.Fatal(err)
	}
	return rows
}

// keeps fails the test unless the transfer settles within the budget, in GB a month, and the
// server's reads within readBudget.
func (h *hosted) keeps(budget float64) {
	h.warmUp()
	for try := 1; ; try++ {
		before := h.rowsRead()
		got := h.measure(h.polls)
		reads := (h.rowsRead() - before) / h.polls
		within := got.GBPerMonth() <= budget && reads <= h.readBudget
		if !within && try < 4 {
			continue
		}
		h.t.Logf("%.3f GB a month, %.1f uploaded, %d rows read a second\n%s", got.GBPerMonth(), got.UploadedGBPerMonth(), reads, got)
		if !within {
			h.t.Errorf("the server sends %.2f GB a month and reads %d rows a second, want at most %.2f and %d",
				got.GBPerMonth(), reads, budget, h.readBudget)
		}
		return
	}
}

func withAudit(h *hosted) {
	if _, err := audit.Create(h.t.Context(), h.db.Pool); err != nil {
		h.t.Fatal(err)
	}
	h.cfg.Audit = true
}

// deliverLater delivers further events to a subscriber that only workers with the audit have. It
// leaves ids free, so that these events have as many blocks of bits as a million would.
func deliverLater(h *hosted) {
	const events = 10_000
	h.db.Exec(h.t, `SELECT events.publish('later', g, 'Later', '{}'),
			CASE WHEN g % 10 = 0 THEN setval('events.outbox_id_seq', currval('events.outbox_id_seq') + 1014) END
		FROM generate_series(1, $1::int) g`, events)
	// Other tests run meanwhile, so each thousand gets a deadline of its own.
	const delivered = "events.outbox WHERE event_type = 'Later' AND published_at IS NOT NULL"
	for n := 1000; n <= events; n += 1000 {
		awaitRows(h.t, h.db.Pool, fmt.Sprintf("(SELECT FROM %s LIMIT %d) delivered", delivered, n), n, "true")
	}
}

func withMetrics(h *hosted) { h.cfg.Observer.Sampled = func(outbox.Backlog, error) {} }

// startAnotherGroup starts a worker whose traffic does not count.
func (h *hosted) startAnotherGroup() *running {
	return startWorker(h.t, outbox.Config{DatabaseURL: h.db.URL, Group: "mail"}, func(w *outbox.Worker) {
		w.Subscribe("Type*", "all", h.handle)
	})
}

func withAnotherGroup(h *hosted) { h.startAnotherGroup() }

func withTwoReplicas(h *hosted) { h.replicas = 2 }

func withTwoAddresses(h *hosted) {
	h.cfg.ListenURL = h.cfg.DatabaseURL
	h.cfg.DatabaseURL = h.metered(h.db.PgBouncer(h.t).URL)
}

func withOnlyAPooler(h *hosted) {
	h.cfg.Pooled = true
	h.cfg.DatabaseURL = h.metered(h.db.PgBouncer(h.t).URL)
}

func startIdle(h *hosted) {
	h.start()
	h.publish(1, 1, 1)
	eventually(h.t, h.db.Pool, 1, "published_at IS NOT NULL")
}

// startTrickle publishes 5,000 events a day.
func startTrickle(h *hosted) {
	startIdle(h)
	var publisher sync.WaitGroup
	h.t.Cleanup(publisher.Wait)
	publisher.Go(func() {
		for pause.For(h.t.Context(), 24*time.Hour/5000) == nil {
			_, err := h.db.Pool.Exec(context.Background(), publishSQL, 1, 1, 1)
			if err != nil {
				h.t.Error(err)
			}
		}
	})
}

// standstills start a service, and bring it into a state in which events wait.
var standstills = map[string]func(*hosted){
	"one paused": func(h *hosted) {
		h.start()
		h.pause(1)
		h.publish(waitingEvents, waitingEvents, 1)
	},
	"all paused": func(h *hosted) {
		h.start()
		h.pause(h.subscribers)
		h.publish(waitingEvents, waitingEvents, h.subscribers)
	},
	"paused with due retries": func(h *hosted) {
		h.handle = failing(outbox.RetryAfter(time.Second, errors.New("not yet")))
		h.start()
		h.publish(waitingEvents, 100, h.subscribers)
		awaitRows(h.t, h.db.Pool, "events.outbox_failures", 100, "true")
		h.pause(h.subscribers)
	},
	"paused with a replay": func(h *hosted) {
		h.start()
		h.publish(waitingEvents, 500, 1)
		eventually(h.t, h.db.Pool, waitingEvents, "published_at IS NOT NULL")
		h.pause(1)
		h.replay()
	},
	"replay to a slow handler":   func(h *hosted) { h.stallReplay(200, hang) },
	"replay held behind retries": func(h *hosted) { h.stallReplay(10, failing(errors.New("no such account"))) },
	"paused with a hook": func(h *hosted) {
		h.cfg.OnPublished = func(context.Context, pgx.Tx, []int64) error { return nil }
		h.start()
		h.pause(1)
		h.publish(waitingEvents, waitingEvents, 1)
	},
	"paused with few aggregates": func(h *hosted) {
		h.start()
		h.pause(1)
		h.publish(waitingEvents, 3, 1)
	},
	"receiver answers 502": func(h *hosted) {
		h.coverRescan()
		h.handle = failing(dispatch.PerhapsUnavailable(errors.New("bad gateway")))
		h.start()
		h.publish(waitingEvents, waitingEvents, 1)
	},
	"held behind retries": func(h *hosted) {
		h.handle = failing(errors.New("no such account"))
		h.start()
		h.publish(waitingEvents, h.subscribers, h.subscribers)
	},
	"one event held": func(h *hosted) {
		h.handle = failing(errors.New("no such account"))
		h.start()
		h.publish(2, 1, 1)
	},
	"in retry": func(h *hosted) {
		h.handle = failing(outbox.RetryAfter(never, errors.New("not yet")))
		h.startWithBacklog()
	},
	"receiver down": func(h *hosted) {
		h.coverRescan()
		h.handle = failing(outbox.Unavailable(errors.New("connection refused")))
		h.start()
		h.publish(waitingEvents, waitingEvents, 1)
	},
	"all receivers down": func(h *hosted) {
		h.coverRescan()
		h.handle = failing(outbox.Unavailable(errors.New("connection refused")))
		h.startWithBacklog()
	},
	"receiver asks for a pause": func(h *hosted) {
		h.handle = failing(outbox.Throttled(never, errors.New("too many requests")))
		h.startWithBacklog()
	},
	"slow handler": func(h *hosted) {
		h.handle = hang
		h.startWithBacklog()
	},
	"rate limit": func(h *hosted) {
		h.options = append(h.options, outbox.WithRate(1, never))
		h.startWithBacklog()
	},
	"dead letters": func(h *hosted) {
		h.handle = failing(outbox.Undeliverable(errors.New("too large")))
		h.startWithBacklog()
	},
	"group down": func(h *hosted) {
		h.startAnotherGroup().stop()
		if h.cfg.Audit { // It reviews the waiting events up to four times a second.
			h.readBudget += 4 * 2 * waitingEvents
		}
		h.startWithBacklog()
	},
	"standby": func(h *hosted) { // The events wait for the new version.
		h.replicas = 1
		h.start()
		h.subscribers++
		h.start()
		h.db.Exec(h.t, "SELECT events.publish('order', g, $1, '{}') FROM generate_series(1, $2::int) g",
			fmt.Sprint("Type", h.subscribers-1), waitingEvents)
	},
	"scheduled": func(h *hosted) {
		startIdle(h)
		h.db.Exec(h.t, `INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
			SELECT g, now() + interval '1 day', 'order', gen_random_uuid(), 'Type0', '{}' FROM generate_series(1, $1::int) g`, waitingEvents)
	},
}

// extraBudgets has the GB a month that a replica may add in the states in which it does more than
// wait.
var extraBudgets = map[string]float64{
	"receiver answers 502": 2,   // Each probe is stored as a retry, so that another event gets a turn.
	"all receivers down":   0.5, // Each subscriber scans its retries once a minute.
}

// TestStatementBudgetInBytes has the rule that the server sends almost nothing, and reads little,
// while nothing changes. A slow machine only lowers the counts. With -v, it prints the bytes of
// each statement.
func TestStatementBudgetInBytes(t *testing.T) {
	tier.In(t, tier.Slow)
	withoutPooler(t, ownPooler)
	// The cases mostly wait, so more of them run at once than -parallel allows.
	var cases sync.WaitGroup
	defer cases.Wait()
	slots := make(chan struct{}, 20)
	busy := make(chan struct{}, 2) // for the steps that need a core, or they would starve each other
	run := func(name string, budget float64, steps ...func(*hosted)) {
		slots <- struct{}{}
		cases.Go(func() {
			defer func() { <-slots }()
			t.Run(name, func(t *testing.T) {
				h := newHosted(t)
				for _, step := range steps {
					step(h)
				}
				h.keeps(budget)
			})
		})
	}

	run("idle/one replica", 0.5, startIdle)
	run("idle/one subscriber", 0.5, func(h *hosted) { h.subscribers = 1 }, startIdle)
	run("idle/no group", 0.5, func(h *hosted) { h.cfg.Group = unnamed }, startIdle)
	run("idle/200 subscribers", 0.5, func(h *hosted) { h.subscribers = 200 }, startIdle)
	run("idle/two addresses", 0.8, withTwoAddresses, startIdle)
	run("idle/metrics", 1, withMetrics, startIdle)
	run("idle/audit", 0.5, withAudit, startIdle)
	run("idle/metrics and two addresses", 1.3, withMetrics, withTwoAddresses, startIdle)
	run("idle/metrics and pooled", 4.5, withMetrics, withOnlyAPooler, startIdle)
	run("idle/audit and another group", 1.5, withAudit, withAnotherGroup, startIdle)
	run("idle/audit, metrics and two addresses", 1.3, withAudit, withMetrics, withTwoAddresses, startIdle)
	run("held/audit, metrics and two addresses", 1.65, withAudit, withMetrics, withTwoAddresses, (*hosted).coverRescan, standstills["one event held"])
	run("idle/two replicas", 1, withTwoReplicas, startIdle)
	run("idle/pooled", 4, withOnlyAPooler, startIdle)
	run("idle/pooled with a standby", 6, withOnlyAPooler, withTwoReplicas, startIdle)
	run("trickle/one replica", 1.5, startTrickle)
	run("trickle/two addresses", 2, withTwoAddresses, startTrickle)
	run("trickle/two replicas", 3, withMetrics, withTwoReplicas, startTrickle)
	run("trickle/two replicas and addresses", 3, withMetrics, withTwoReplicas, withTwoAddresses, startTrickle)
	for name, reach := range standstills {
		const budget = 3    // 0.1 GB a day
		const polling = 2.5 // A pooled worker gets no notifications.
		const peer = 1      // Replicas with peers poll more often.
		extra := extraBudgets[name]
		run("one replica/"+name, budget+extra, withMetrics, reach)
		run("audit/"+name, budget+extra, withMetrics, withAudit, reach)
		run("audit and later events/"+name, budget+extra, withMetrics, withAudit, func(h *hosted) {
			busy <- struct{}{}
			defer func() { <-busy }()
			reach(h)
			deliverLater(h)
		})
		run("two replicas/"+name, budget+2*extra+peer, withMetrics, withTwoReplicas, reach)
		if name == "standby" {
			extra = peer // Behind a pooler, each try for the lock is a transaction.
		}
		run("pooled/"+name, budget+extra+polling, withMetrics, withOnlyAPooler, reach)
	}
}
