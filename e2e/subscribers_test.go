package e2e_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// got records the events that each subscriber accepted, in order, by aggregate.
type got struct {
	mu    sync.Mutex
	first map[string]map[uuid.UUID][]int64 // first deliveries only
	again int
}

func (g *got) take(subscriber string, e *outbox.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.first == nil {
		g.first = make(map[string]map[uuid.UUID][]int64)
	}
	if g.first[subscriber] == nil {
		g.first[subscriber] = make(map[uuid.UUID][]int64)
	}
	if list := g.first[subscriber][e.AggregateID]; slices.Contains(list, e.ID) {
		g.again++
	} else {
		g.first[subscriber][e.AggregateID] = append(list, e.ID)
	}
}

// total returns how many events a subscriber has got, and whether those of each aggregate came in
// order.
func (g *got) total(subscriber string) (n int, inOrder bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	inOrder = true
	for _, list := range g.first[subscriber] {
		n += len(list)
		inOrder = inOrder && slices.IsSorted(list)
	}
	return n, inOrder
}

// outOfOrder returns the ids of an aggregate whose events the subscriber got out of order, or nil.
func (g *got) outOfOrder(subscriber string) []int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, list := range g.first[subscriber] {
		if !slices.IsSorted(list) {
			return slices.Clone(list)
		}
	}
	return nil
}

// wait returns when the subscriber has n events. Each delivery restarts the timeout, so a stalled
// worker fails the test and a slow machine does not.
func (g *got) wait(t *testing.T, subscriber string, n int) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	had := 0
	for {
		have, inOrder := g.total(subscriber)
		switch {
		case !inOrder:
			t.Fatalf("%s got the events %v of one aggregate, want them in ascending order", subscriber, g.outOfOrder(subscriber))
		case have >= n:
			return
		case have > had:
			had = have
			deadline = time.Now().Add(waitTimeout)
		case time.Now().After(deadline):
			t.Fatalf("%s got %d events, want %d: no more have come for %s", subscriber, have, n, waitTimeout)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

const insertMany = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	SELECT 'thing', md5((i % $2::int)::text)::uuid, 'Happened', '{"version": 1, "data": 1}' FROM generate_series(1, $1::int) i`

// One subscriber fails every event, and another hangs. The healthy subscriber receives all events,
// and the other two catch up once they recover.
func TestSubscribersMakeTheirOwnProgress(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var g got
	var mended atomic.Bool
	release := make(chan struct{})
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) {
		w.Subscribe("Happened", "receipts", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("receipts", e); return nil }))
		w.Subscribe("Happened", "analytics", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			if !mended.Load() {
				return errors.New("away")
			}
			g.take("analytics", e)
			return nil
		}))
		w.Subscribe("Happened", "search", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { <-release; g.take("search", e); return nil }))
	})
	const (
		events     = 600
		aggregates = 3
	)
	if _, err := db.Pool.Exec(t.Context(), insertMany, events, aggregates); err != nil {
		t.Fatal(err)
	}
	g.wait(t, "receipts", events)
	awaitFailures(t, db, aggregates, "last_error = 'away'")
	var rows, retries int
	if err := db.Pool.QueryRow(t.Context(), `SELECT count(*), count(*) FILTER (WHERE retry_count = 1 AND last_error = 'away')
		FROM events.outbox_owed WHERE subscriber = $1`, "app/analytics").Scan(&rows, &retries); err != nil {
		t.Fatal(err)
	}
	if rows != aggregates || retries != aggregates {
		t.Errorf("%d rows say that analytics is behind, %d of them with its failure; want one for each of %d aggregates", rows, retries, aggregates)
	}
	if tag, err := db.Pool.Exec(t.Context(), "DELETE FROM events.outbox WHERE published_at IS NOT NULL"); err != nil || tag.RowsAffected() != 0 {
		t.Errorf("%d events that a subscriber has yet to get were deleted, %v", tag.RowsAffected(), err)
	}

	close(release)
	mended.Store(true)
	if _, err := db.Pool.Exec(t.Context(), "UPDATE events.outbox_owed SET next_retry_at = now()"); err != nil {
		t.Fatal(err)
	}
	db.Exec(t, "NOTIFY "+pgnames.RetryChannel)
	g.wait(t, "search", events)
	g.wait(t, "analytics", events)
	eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	if g.again != 0 {
		t.Errorf("%d events came again", g.again)
	}
}

// A temporarily unavailable receiver uses up no attempts, or at most one if the event could have
// caused the error. All events must arrive as soon as it recovers, without waiting for the retry
// backoff of an hour.
func TestReceiverAway(t *testing.T) {
	t.Parallel()
	sure := outbox.Unavailable(errors.New("away"))
	perhaps := &net.OpError{Op: "read", Err: errors.New("reset")}
	for name, tc := range map[string]struct {
		err                       error
		events, aggregates, tries int
		others                    int
	}{
		"alone":                {sure, 2000, 300, 1, 0},
		"beside a healthy one": {sure, 2000, 300, 1, 1},
		"perhaps":              {perhaps, 2000, 300, 2, 0},
		"perhaps, beside one":  {perhaps, 2000, 300, 2, 1},
		"one event":            {sure, 1, 1, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			events := tc.events
			others := tc.others
			db := pgtest.Database(t)
			var g got
			var back atomic.Bool
			var most atomic.Int64 // the highest attempt number seen
			w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) {
				w.Subscribe("Happened", "analytics", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
					most.Store(max(most.Load(), int64(e.Attempt)))
					if !back.Load() {
						return tc.err
					}
					g.take("analytics", e)
					return nil
				}))
				for range others {
					w.Subscribe("Happened", "receipts", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("receipts", e); return nil }))
				}
			})
			if _, err := db.Pool.Exec(t.Context(), insertMany, events, tc.aggregates); err != nil {
				t.Fatal(err)
			}
			pgtest.Eventually(t, func() error {
				if !strings.Contains(w.log.String(), `"message":"receiver_away"`) || !w.Health().Degraded {
					return errors.New("nobody noticed that the receiver is away")
				}
				return nil
			})
			if h := w.Health(); h.Receivers[0].AwaySince.IsZero() || !strings.Contains(h.Reason, "analytics is away since") {
				t.Errorf("%+v", h)
			}
			if others > 0 {
				g.wait(t, "receipts", events)
			}
			back.Store(true)
			g.wait(t, "analytics", events)
			eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
			if n := most.Load(); n > int64(tc.tries) {
				t.Errorf("an event had %d attempts", n)
			}
			if h := w.Health(); !h.Receivers[0].AwaySince.IsZero() {
				t.Errorf("%+v", h)
			}
			// The fetch loop notices the recovery asynchronously.
			pgtest.Eventually(t, func() error {
				if !strings.Contains(w.log.String(), `"message":"receiver_back"`) {
					return errors.New("the log does not say that the receiver is back")
				}
				return nil
			})
		})
	}
}

// A third-party poller works on the same table with the specification's query. Both it and the
// worker may deliver an event, but no event is lost.
func TestPollerOfSomebodyElse(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var g got
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: unnamed}, func(w *outbox.Worker) {
		w.Subscribe("Happened", "ours", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("ours", e); return nil }))
	})
	const events = 3000
	if _, err := db.Pool.Exec(t.Context(), insertMany, events, 100); err != nil {
		t.Fatal(err)
	}
	theirs := 0
	for {
		var taken int
		err := db.Pool.QueryRow(t.Context(), `WITH batch AS (
				SELECT id FROM events.outbox WHERE published_at IS NULL AND (next_retry_at IS NULL OR next_retry_at <= now())
				ORDER BY id LIMIT 50 FOR UPDATE SKIP LOCKED
			), marked AS (UPDATE events.outbox o SET published_at = now() FROM batch b WHERE o.id = b.id RETURNING o.id)
			SELECT count(*) FROM marked`).Scan(&taken)
		if err != nil {
			t.Fatal(err)
		}
		theirs += taken
		if taken == 0 {
			break
		}
	}
	eventually(t, db.Pool, events, "published_at IS NOT NULL")
	ours, _ := g.total("ours")
	t.Logf("the other poller marked %d events, and the worker delivered %d", theirs, ours)
	if ours+theirs < events {
		t.Errorf("%d of %d events were delivered", ours+theirs, events)
	}
}

// A paused subscriber receives nothing, even from a worker that starts later. Other subscribers
// continue. Once resumed, it receives all events in order.
func TestPause(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var g got
	start := func() *running {
		return startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
			w.Subscribe("Happened", "analytics", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("analytics", e); return nil }))
			w.Subscribe("Happened", "receipts", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("receipts", e); return nil }))
		})
	}
	publish := func(events int) {
		t.Helper()
		before, _ := g.total("receipts")
		if _, err := db.Pool.Exec(t.Context(), insertMany, events, 5); err != nil {
			t.Fatal(err)
		}
		g.wait(t, "receipts", before+events)
	}
	first := start()
	publish(100)
	g.wait(t, "analytics", 100)
	if _, err := actions.Pause(t.Context(), db.Pool, "app/analytics", actions.Order{}); err != nil {
		t.Fatal(err)
	}
	first.waitForLog(`"message":"subscriber_paused"`)
	publish(100)
	if err := first.stop(); err != nil {
		t.Fatal(err)
	}
	second := start()
	publish(2000)
	g.wait(t, "receipts", 2200)
	if n, _ := g.total("analytics"); n != 100 {
		t.Errorf("it got %d events while it was paused", n-100)
	}
	if err := actions.Resume(t.Context(), db.Pool, "app/analytics", actions.Order{}); err != nil {
		t.Fatal(err)
	}
	g.wait(t, "analytics", 2200)
	eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	if g.again > 0 || strings.Contains(second.log.String(), "events_rescued") {
		t.Errorf("%d events came again; log:\n%s", g.again, second.log)
	}
	unknown, ok := errors.AsType[*inspect.UnknownSubscriberError](actions.Resume(t.Context(), pgtest.Database(t).Pool, "analytics", actions.Order{}))
	if !ok || len(unknown.Known) > 0 {
		t.Errorf("%v", unknown)
	}
}

func TestResumeMakesAllRetriesDue(t *testing.T) {
	t.Parallel()
	db, start := hookRig(t)
	const events = 250 // more than two pages
	publishApart(t, db, events, "Paid")
	var calls atomic.Int64
	r := start(outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
		n := calls.Add(1)
		if n <= events {
			return outbox.RetryAfter(time.Hour, errors.New("not yet"))
		}
		return nil
	}))
	awaitFailures(t, db, events, "NOT dead")
	_, err := actions.Pause(t.Context(), db.Pool, "app/hook", actions.Order{})
	if err != nil {
		t.Fatal(err)
	}
	r.waitForLog("subscriber_paused")
	err = actions.Resume(t.Context(), db.Pool, "app/hook", actions.Order{})
	if err != nil {
		t.Fatal(err)
	}
	reaches(t, &calls, 2*events)
}

// Events that always fail do not block other events, however many of them there are.
func TestEventsThatAlwaysFail(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var g got
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(never)}, func(w *outbox.Worker) {
		w.Subscribe("Happened", "analytics", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			if string(e.Data) == "0" {
				return errors.New("cannot handle this")
			}
			g.take("analytics", e)
			return nil
		}))
		w.Subscribe("Happened", "receipts", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("receipts", e); return nil }))
	})
	const insert = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				SELECT 'thing', gen_random_uuid(), 'Happened', jsonb_build_object('version', 1, 'data', $2::int) FROM generate_series(1, $1::int)`
	for data, n := range []int{4000, 100} {
		if _, err := db.Pool.Exec(t.Context(), insert, n, data); err != nil {
			t.Fatal(err)
		}
	}
	g.wait(t, "analytics", 100)
}

// An event commits after a later event of its aggregate was delivered, and then fails. The later
// event is not redelivered. Only above READ COMMITTED does such an event keep its id.
func TestLateCommitRepeatsNothing(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var g got
	var failed atomic.Bool
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(10 * time.Millisecond)}, func(w *outbox.Worker) {
		w.Subscribe("Happened", "ledger", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			if e.ID == 1 && !failed.Swap(true) {
				return errors.New("not now")
			}
			g.take("ledger", e)
			return nil
		}))
		w.Subscribe("Happened", "receipts", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("receipts", e); return nil }))
	})
	late, err := db.Pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err != nil {
		t.Fatal(err)
	}
	defer late.Rollback(context.WithoutCancel(t.Context())) //nolint:errcheck // after a commit it does nothing
	if _, err := late.Exec(t.Context(), insertMany, 1, 1); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Pool.Exec(t.Context(), insertMany, 1, 1); err != nil {
		t.Fatal(err)
	}
	eventually(t, db.Pool, 1, "published_at IS NOT NULL")
	if err := late.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, db.Pool, 2, "published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	g.mu.Lock()
	defer g.mu.Unlock()
	if !failed.Load() || g.again > 0 {
		t.Errorf("%d events came again", g.again)
	}
}

// Two workers run subscribers that fail, stall and give up, while sessions are terminated and
// workers replaced. Every subscriber must receive every event, with first deliveries in order. The
// audit must contain each event once.
func TestSubscribersUnderFire(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	if _, err := audit.Create(ctx, db.Pool); err != nil {
		t.Fatal(err)
	}
	var g got
	var calm atomic.Bool
	cfg := configure(t, outbox.Config{
		DatabaseURL: db.URL, Retry: dispatch.Ladder(20 * time.Millisecond), MaxAttempts: 1_000_000, Audit: true,
		ShutdownGrace: 30 * time.Millisecond,
	})
	work := func(ctx context.Context) error {
		w, err := outbox.NewWorker(cfg)
		if err != nil {
			return err
		}
		subscribe := func(name string, trouble func(ctx context.Context) error) {
			w.Subscribe("Happened", name, outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				if err := trouble(ctx); err != nil {
					return err
				}
				g.take(name, e)
				return nil
			}))
		}
		subscribe("good", func(context.Context) error { return nil })
		subscribe("bad", func(context.Context) error {
			if !calm.Load() && rand.IntN(3) == 0 {
				return errors.New("bad")
			}
			return nil
		})
		subscribe("slow", func(ctx context.Context) error {
			if rand.IntN(20) == 0 {
				time.Sleep(time.Duration(rand.IntN(60)) * time.Millisecond)
			}
			return ctx.Err()
		})
		return w.Run(ctx)
	}
	start := func() (stop func()) {
		running, cancel := context.WithCancel(ctx)
		var ended sync.WaitGroup
		ended.Go(func() {
			for running.Err() == nil {
				_ = work(running) // This fails if a session is terminated during startup.
			}
		})
		return func() { cancel(); ended.Wait() }
	}
	workers := []func(){start(), start()}
	for range 150 {
		// The publisher's session may be terminated too.
		_, _ = db.Pool.Exec(ctx, insertMany, 1+rand.IntN(60), 12)
		time.Sleep(time.Duration(rand.IntN(30)) * time.Millisecond)
		if rand.IntN(8) == 0 {
			_, _ = db.Pool.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE datname = current_database() AND pid <> pg_backend_pid() AND random() < 0.3`)
		}
		if rand.IntN(25) == 0 {
			i := rand.IntN(2)
			workers[i]() // Events that the worker could not settle are redelivered.
			workers[i] = start()
		}
	}
	calm.Store(true)
	eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	for _, stop := range workers {
		stop()
	}
	var events, copies int
	if err := db.Pool.QueryRow(ctx, "SELECT (SELECT count(*) FROM events.outbox), (SELECT count(DISTINCT outbox_id) FROM audit.events)").Scan(&events, &copies); err != nil {
		t.Fatal(err)
	}
	if copies != events {
		t.Errorf("the audit has %d of %d events", copies, events)
	}
	for _, name := range []string{"good", "bad", "slow"} {
		if n, inOrder := g.total(name); n != events || !inOrder {
			t.Errorf("%s got %d of %d events, in order: %t", name, n, events, inOrder)
		}
	}
}
