package e2e_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func newDrainer(t *testing.T, cfg outbox.Config, handlers map[string]outbox.HandlerFunc) *outbox.Worker {
	t.Helper()
	w, err := outbox.NewWorker(configure(t, cfg))
	if err != nil {
		t.Fatal(err)
	}
	for name, h := range handlers {
		w.Subscribe(outbox.AnyType, name, h)
	}
	return w
}

// drain fails the test unless the worker's Drain ends in time and without an error.
func drain(t *testing.T, w *outbox.Worker) outbox.Drained {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	got, err := w.Drain(ctx)
	if err != nil {
		t.Fatalf("Drain returned the error %v after %+v, want none", err, got)
	}
	return got
}

func drains(t *testing.T, w *outbox.Worker, delivered, failed int) outbox.Drained {
	t.Helper()
	got := drain(t, w)
	if got.Delivered != delivered || got.Failed != failed {
		t.Fatalf("%+v; want %d delivered and %d failed", got, delivered, failed)
	}
	return got
}

// holdsNow checks a condition of the database, without waiting for it.
func holdsNow(t *testing.T, db *pgtest.DB, query string) {
	t.Helper()
	var holds bool
	if err := db.Pool.QueryRow(t.Context(), query).Scan(&holds); err != nil || !holds {
		t.Fatalf("not true: %s (error: %v)", query, err)
	}
}

// asDocumentedWorker returns the database for a role with the worker's grants of db/roles.sql.
func asDocumentedWorker(t *testing.T, db *pgtest.DB) *pgtest.DB {
	t.Helper()
	role, as := db.AsRole(t)
	db.Exec(t, documented.Grants(t, "..", "worker", role))
	return as
}

func takeEvent(context.Context, *outbox.Event) error { return nil }

func TestDrain(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]func(*testing.T, *pgtest.DB) outbox.Config{
		"unnamed": func(_ *testing.T, db *pgtest.DB) outbox.Config {
			return outbox.Config{DatabaseURL: db.URL, Group: unnamed}
		},
		"in a group": func(t *testing.T, db *pgtest.DB) outbox.Config {
			return outbox.Config{Pool: appPool(t, db), Group: "billing"}
		},
		"pooled, in the documented role": func(t *testing.T, db *pgtest.DB) outbox.Config {
			withoutPooler(t, ownPooler)
			return outbox.Config{DatabaseURL: pgbouncer(t, asDocumentedWorker(t, db)), Pooled: true, Group: "billing"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			broken := true
			w := newDrainer(t, config(t, db), map[string]outbox.HandlerFunc{"test": func(ctx context.Context, e *outbox.Event) (err error) {
				switch {
				case e.Type == "Publishes":
					_, err = db.Pool.Exec(ctx, "SELECT events.publish('order', 1, 'Schedules')")
				case e.Type == "Schedules":
					_, err = db.Pool.Exec(ctx, "SELECT events.schedule('next', now(), 'order', '1', 'Placed', '{}')")
				case e.Type == "Fails" && broken:
					err = errors.New("not now")
				}
				return err
			}})
			if got := drains(t, w, 0, 0); !got.NextDue.IsZero() {
				t.Errorf("an empty outbox is due at %s", got.NextDue)
			}
			open := db.Connect(t)
			if _, err := open.Exec(t.Context(), "BEGIN; SELECT events.publish('order', 9, 'Late')"); err != nil {
				t.Fatal(err)
			}
			db.Exec(t, `SELECT events.publish('cart', i % 7, 'Placed') FROM generate_series(1, 300) i;
				SELECT events.publish('order', 2, 'Fails'), events.publish('order', 2, 'Blocked');
				SELECT events.schedule('due', now(), 'order', '1', 'Publishes', '{}');
				SELECT events.schedule('later', now() + interval '24 hours', 'order', '1', 'Placed', '{}')`)
			if got := drains(t, w, 303, 1); time.Until(got.NextDue).Round(24*time.Hour) != 0 {
				t.Errorf("next due at %s, want the retry", got.NextDue)
			}
			holdsNow(t, db, "SELECT count(published_at) = 303 FROM events.outbox WHERE event_type <> 'Fails'")

			if _, err := open.Exec(t.Context(), "COMMIT"); err != nil {
				t.Fatal(err)
			}
			broken = false
			db.Exec(t, makeRetriesDue)
			if got := drains(t, w, 3, 0); time.Until(got.NextDue).Round(time.Hour) != 24*time.Hour {
				t.Errorf("next due at %s, want the scheduled event", got.NextDue)
			}
			holdsNow(t, db, "SELECT count(published_at) = count(*) FROM events.outbox")
		})
	}
}

func TestDrainWaitsForNoSubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	w := newDrainer(t, outbox.Config{Pool: appPool(t, db)}, map[string]outbox.HandlerFunc{
		"fine": takeEvent, "paused": takeEvent,
		"away": func(context.Context, *outbox.Event) error { return outbox.Unavailable(errors.New("down")) },
		"hasty": func(context.Context, *outbox.Event) error {
			return outbox.RetryAfter(time.Microsecond, errors.New("again"))
		},
	})
	drains(t, w, 0, 0)
	db.Exec(t, `UPDATE events.outbox_subscriber SET paused_at = now() WHERE name LIKE '%paused';
		SELECT events.publish('order', i, 'Placed') FROM generate_series(1, 30) i;
		INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (-1, 'order', gen_random_uuid(), 'Placed', '{}')`)
	got, err := w.Drain(t.Context())
	slices.Sort(got.Waiting)
	if err != nil || got.Delivered != 31 || got.NextDue.IsZero() || !slices.Equal(got.Waiting, []string{"away", "paused"}) {
		t.Errorf("%+v, %v", got, err)
	}
	holdsNow(t, db, "SELECT max(retry_count) <= 1 FROM events.outbox_failures")
}

func TestDrainSaysWhyItStopsEarly(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w := newDrainer(t, outbox.Config{Pool: appPool(t, db)}, map[string]outbox.HandlerFunc{"test": func(ctx context.Context, e *outbox.Event) (err error) {
		cancel()
		if e.Type == "Cuts" {
			_, err = db.Pool.Exec(ctx, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
				WHERE datname = current_database() AND application_name LIKE 'outbox/owner%'`)
		}
		return err
	}})
	publish1(t, db.Pool, newMessage("Placed"))
	if got, err := w.Drain(ctx); !errors.Is(err, context.Canceled) || got.Delivered != 1 {
		t.Errorf("after the context: %+v, %v", got, err)
	}
	publish1(t, db.Pool, newMessage("Cuts"))
	if got, err := w.Drain(t.Context()); err == nil || got.Delivered != 1 {
		t.Errorf("after the session: %+v, %v", got, err)
	}
}

func TestDrainTakesOnlyTheEndOfItsContext(t *testing.T) {
	t.Parallel()
	type key struct{}
	db := pgtest.Database(t)
	check := func(ctx context.Context, who string) {
		if ctx.Value(key{}) != nil || ctx.Value("request") != nil {
			t.Errorf("%s sees a value of Drain's context", who)
		}
	}
	pool := poolOf(t, db.URL, 4, func(config *pgxpool.Config) {
		config.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
			check(ctx, "the pool's hook")
			return true, nil
		}
	})
	gone := errors.New("the client is gone")
	for name, newContext := range map[string]func() (ctx context.Context, duringCall func()){
		"a cancellation": func() (context.Context, func()) {
			ctx, cancel := context.WithCancelCause(t.Context())
			return ctx, func() { cancel(gone) }
		},
		"a deadline": func() (context.Context, func()) {
			ctx, cancel := context.WithTimeoutCause(t.Context(), 2*time.Second, gone)
			t.Cleanup(cancel)
			return ctx, func() { <-ctx.Done() }
		},
	} {
		ctx, duringCall := newContext()
		w := newDrainer(t, outbox.Config{Pool: pool}, map[string]outbox.HandlerFunc{"test": func(ctx context.Context, _ *outbox.Event) error {
			check(ctx, "the handler")
			duringCall()
			return nil
		}})
		publish1(t, db.Pool, newMessage("Placed"))
		//lint:ignore SA1029 Web frameworks store contexts as values, under keys that are strings.
		_, err := w.Drain(context.WithValue(context.WithValue(ctx, key{}, true), "request", ctx))
		// On a slow machine, the deadline can end the start instead.
		if !errors.Is(err, gone) && (name != "a deadline" || !errors.Is(err, context.DeadlineExceeded)) {
			t.Errorf("after %s, Drain returned %v, want the cause", name, err)
		}
	}
}

// One type that fails like an outage must not keep the others waiting from run to run.
func TestDrainProbesAReceiverThatSeemsAway(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "SELECT events.publish('order', i, CASE WHEN i <= 40 THEN 'Fails' ELSE 'Placed' END) FROM generate_series(1, 43) i")
	w := newDrainer(t, outbox.Config{Pool: appPool(t, db), Concurrency: 1}, map[string]outbox.HandlerFunc{"test": func(_ context.Context, e *outbox.Event) error {
		if e.Type == "Fails" {
			return dispatch.PerhapsUnavailable(errors.New("bad gateway"))
		}
		return nil
	}})
	drains(t, w, 3, 40)
}

func TestDrainSitsOutShortPauses(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var refused sync.Map
	w := newDrainer(t, outbox.Config{Pool: appPool(t, db)}, map[string]outbox.HandlerFunc{"test": func(_ context.Context, e *outbox.Event) error {
		if _, before := refused.LoadOrStore(e.ID, true); e.Type == "Never" || e.Type == "Later" && !before {
			return outbox.Throttled(time.Second, errors.New("slow down"))
		}
		return nil
	}})
	db.Exec(t, "SELECT events.publish('order', 1, t) FROM unnest(ARRAY['Placed', 'Later', 'Placed', 'Never', 'Blocked']) t")
	if got := drains(t, w, 3, 1); got.NextDue.IsZero() {
		t.Errorf("%+v, want the retry's time", got)
	}
	checkFailures(t, db, 0, "retry_count > 0")
	holdsNow(t, db, "SELECT bool_and(free IS TRUE) IS NOT FALSE FROM events.outbox_attempt")
}

// Under cron, each run has to detect the outage again.
func TestDrainsUseNoAttemptsInAnOutage(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	failure := errors.New("bad gateway")
	for name, tt := range map[string]struct {
		err    error
		events int
	}{
		"502, many events": {dispatch.PerhapsUnavailable(failure), 20},
		"502, few events":  {dispatch.PerhapsUnavailable(failure), 3},
		"404":              {dispatch.PerhapsBlocked(failure), 20},
		"503, one event":   {dispatch.Overloaded(failure), 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			publishApart(t, db, tt.events, "Paid")
			var answer atomic.Pointer[error]
			answer.Store(&tt.err)
			cfg := outbox.Config{Pool: appPool(t, db), Retry: outbox.Ladder(200 * time.Millisecond)}
			w := newDrainer(t, cfg, map[string]outbox.HandlerFunc{"test": func(context.Context, *outbox.Event) error { return *answer.Load() }})
			for range 2 {
				drain(t, w)
				db.Exec(t, makeRetriesDue)
			}
			checkFailures(t, db, 0, "retry_count > 0")
			answer.Store(new(error))
			drains(t, w, tt.events, 0)
		})
	}
}

func TestDrainCountsTheAttemptsOfBadEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	publishApart(t, db, 20, "Paid")
	w := newDrainer(t, outbox.Config{Pool: appPool(t, db)}, map[string]outbox.HandlerFunc{"test": func(_ context.Context, e *outbox.Event) error {
		if e.ID <= 5 {
			return dispatch.PerhapsUnavailable(errors.New("bad gateway"))
		}
		return nil
	}})
	drains(t, w, 15, 5)
	holdsNow(t, db, "SELECT sum(retry_count) = 5 FROM events.outbox_failures")
}

func TestDrainReportsTheReceiversPause(t *testing.T) {
	t.Parallel()
	failure := errors.New("come back in an hour")
	for name, err := range map[string]error{
		"429": outbox.Throttled(time.Hour, failure),
		"503": outbox.RetryAfter(time.Hour, dispatch.Overloaded(failure)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			publishApart(t, db, 300, "Paid")
			w := newDrainer(t, outbox.Config{Pool: appPool(t, db)}, map[string]outbox.HandlerFunc{"test": func(context.Context, *outbox.Event) error { return err }})
			began := time.Now()
			got := drain(t, w)
			if got.NextDue.Before(began.Add(time.Hour)) || len(got.Waiting) != 1 {
				t.Errorf("%+v", got)
			}
		})
	}
}
