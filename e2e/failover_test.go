package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

var failovers = flag.Int("failovers", len(failoverKinds), "how many failovers TestFailover makes")

// reissue is a scenario in which the database loses events while a worker is handling them. New
// events then reuse the same ids, times, aggregates and types.
type reissue struct {
	subscribers []string
	tx          bool  // the handlers are TypedTx
	lostWith    error // the handlers' result for lost events

	worker  *running
	held    atomic.Int64 // calls with lost events
	release chan struct{}
	mu      sync.Mutex
	// Got lists the new events in order of first delivery, by subscriber and aggregate.
	got map[string][]int
}

func reissues() map[string]*reissue {
	one := []string{"a"}
	two := []string{"a", "b"}
	return map[string]*reissue{
		"one":         {subscribers: one},
		"two":         {subscribers: two},
		"typed_tx":    {subscribers: one, tx: true},
		"one_retries": {subscribers: one, lostWith: errors.New("no")},
		"two_give_up": {subscribers: two, lostWith: dispatch.Undeliverable(errors.New("no"))},
	}
}

const (
	reissueAggregates = 10
	reissueEvents     = 100
)

type numbered struct {
	N    int
	Lost bool
}

func mustExec(t *testing.T, pool *pgxpool.Pool, sql string, args ...any) {
	t.Helper()
	if _, err := pool.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

func publishNumbered(t *testing.T, pool *pgxpool.Pool, lost bool, day string) {
	t.Helper()
	mustExec(t, pool, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'order', events.aggregate_id('order', n % $1), 'Placed', jsonb_build_object('version', 1, 'data', jsonb_build_object('N', n, 'Lost', $3::bool)), $4::text::date
		FROM generate_series(1, $2) n`, reissueAggregates, reissueEvents, lost, day)
}

func (r *reissue) start(t *testing.T, address string) {
	r.release = make(chan struct{})
	r.got = make(map[string][]int)
	pool := poolOf(t, address, 2*reissueAggregates) // Handlers get half of it, and all run at once.
	r.worker = startWorker(t, outbox.Config{DatabaseURL: address, PollInterval: time.Second}, func(w *outbox.Worker) {
		w.Use(func(next outbox.Handler) outbox.Handler {
			return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				if bytes.Contains(e.Data, []byte("true")) {
					r.held.Add(1)
					select {
					case <-r.release:
					case <-t.Context().Done():
					}
				}
				return next.Handle(ctx, e)
			})
		})
		for _, name := range r.subscribers {
			handle := func(_ context.Context, e *outbox.Event, data numbered) error {
				if data.Lost {
					return r.lostWith
				}
				if e.Attempt != 1 {
					t.Errorf("the new event %d came at attempt %d, want 1: it must not inherit a lost event's failure", e.ID, e.Attempt)
				}
				r.mu.Lock()
				defer r.mu.Unlock()
				if key := name + e.AggregateID.String(); !slices.Contains(r.got[key], data.N) {
					r.got[key] = append(r.got[key], data.N)
				}
				return nil
			}
			h := outbox.Typed(handle)
			if r.tx {
				h = outbox.TypedTx(pool, func(ctx context.Context, _ pgx.Tx, e *outbox.Event, data numbered) error { return handle(ctx, e, data) })
			}
			w.Subscribe(outbox.AnyType, name, h, outbox.WithTimeout(never))
		}
	})
}

// hold publishes the events that will be lost, and waits until handlers have them.
func (r *reissue) hold(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	publishNumbered(t, pool, true, "2026-01-01")
	pgtest.Eventually(t, func() error {
		want := reissueAggregates * len(r.subscribers)
		if n := r.held.Load(); int(n) < want {
			return fmt.Errorf("%d calls are held, want %d: one for each aggregate and subscriber", n, want)
		}
		return nil
	})
}

// check waits until the database records all events as delivered, and then verifies the deliveries.
func (r *reissue) check(t *testing.T, name string, pool *pgxpool.Pool, inOrder bool) {
	t.Helper()
	eventually(t, pool, reissueEvents, "published_at IS NOT NULL AND retry_count = 0 AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	if err := r.worker.stop(); err != nil {
		t.Error(err)
	}
	came := 0
	for key, numbers := range r.got {
		came += len(numbers)
		if inOrder && !slices.IsSorted(numbers) {
			t.Errorf("%s: %s got %v, want ascending numbers: reused ids must not reorder an aggregate", name, key, numbers)
		}
	}
	if want := reissueEvents * len(r.subscribers); came != want {
		t.Errorf("%s: %d deliveries arrived, want %d: each new event comes once, even with a lost event's id", name, came, want)
	}
}

func TestFailover(t *testing.T) {
	tier.In(t, tier.Default, tier.Failover)
	withoutPooler(t, "the driver chooses the primary among two hosts")
	t.Parallel()
	for n := range *failovers {
		t.Run(strconv.Itoa(n+1), func(t *testing.T) { failoverKinds[n%len(failoverKinds)].test(t) })
	}
}

// failover promotes a standby that has not received the last transactions.
type failover struct {
	// registered is set if the standby has received the workers' registrations. Without them, a
	// worker forgets its events in flight before it compares them with the database.
	registered bool
	// late is set if the handlers of lost events return after their worker has become the owner on
	// the new primary.
	late bool
}

var failoverKinds = []failover{{}, {registered: true, late: true}, {registered: true}}

func (f failover) test(t *testing.T) {
	primary := pgtest.Cluster(t)
	cases := reissues()
	if err := migrations.Apply(t.Context(), primary.URL("template1")); err != nil {
		t.Fatal(err)
	}
	for name := range cases {
		mustExec(t, poolAt(t, primary.URL("postgres")), "CREATE DATABASE "+name)
	}
	standby := pgtest.Standby(t, primary)
	haltStandby := func() {
		if err := standby.Halt(t.Context(), temppg.Fast); err != nil {
			t.Fatal(err)
		}
	}
	if !f.registered {
		haltStandby()
	}
	// Route will point to the standby once the standby has new events.
	route := filepath.Join(filepath.Dir(standby.DataDir()), "route")
	for name, r := range cases {
		r.start(t, fmt.Sprintf("host=%s,%s user=postgres dbname=%s target_session_attrs=read-write", filepath.Dir(primary.DataDir()), route, name))
	}
	if f.registered {
		for name, r := range cases {
			waitForRegistration(t, poolAt(t, standby.URL(name)), len(r.subscribers))
		}
		haltStandby()
	}
	for name, r := range cases {
		r.hold(t, poolAt(t, primary.URL(name)))
	}
	if err := errors.Join(primary.Halt(t.Context(), temppg.Immediate), standby.Resume(t.Context())); err != nil {
		t.Fatal(err)
	}
	mustExec(t, poolAt(t, standby.URL("postgres")), "SELECT pg_promote()")
	for name, r := range cases {
		publishNumbered(t, poolAt(t, standby.URL(name)), false, "2026-01-01")
		r.worker.waitForLog("owner_lost")
	}
	if err := os.Symlink(".", route); err != nil {
		t.Fatal(err)
	}
	for _, r := range cases {
		if f.late {
			r.worker.waitForLog("events_replaced")
		}
		close(r.release)
	}
	for name, r := range cases {
		r.check(t, name, poolAt(t, standby.URL(name)), true)
	}
}

// waitForRegistration closes the pool afterwards, because its server is about to stop.
func waitForRegistration(t *testing.T, pool *pgxpool.Pool, subscribers int) {
	t.Helper()
	defer pool.Close()
	pgtest.Eventually(t, func() error {
		var n int
		err := pool.QueryRow(t.Context(), "SELECT count(registration) FROM events.outbox_subscriber").Scan(&n)
		if n != subscribers {
			return fmt.Errorf("%d subscribers are registered, want %d (error: %v)", n, subscribers, err)
		}
		return nil
	})
}

// Ids can also be reused on the same server, while the worker keeps its session.
func TestIDsThatStartAgain(t *testing.T) {
	t.Parallel()
	for name, r := range reissues() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			r.start(t, db.URL)
			r.hold(t, db.Pool)
			pgtest.Eventually(t, func() error { // TRUNCATE can lose a deadlock with the worker.
				_, err := db.Pool.Exec(t.Context(), "TRUNCATE events.outbox RESTART IDENTITY CASCADE")
				return err
			})
			publishNumbered(t, db.Pool, false, "2026-01-02")
			close(r.release)
			r.check(t, name, db.Pool, false)
			eventually(t, db.Pool, 0, "id IN (SELECT outbox_id FROM events.outbox_attempt)")
		})
	}
}
