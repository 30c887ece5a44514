package outbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/worker/connect"
	"github.com/outbox/outbox/sink"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// runWorker runs a worker until stop is called or the test ends. The handler may be nil.
func runWorker(t *testing.T, cfg Config, handler Handler) (w *Worker, stop func()) {
	t.Helper()
	w, err := NewWorker(cfg)
	if err == nil && handler != nil {
		err = w.Subscribe(AnyType, "shipping", handler)
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := w.Run(ctx); err != nil {
			t.Errorf("Run: %v", err)
		}
	}()
	stop = func() { cancel(); <-ended }
	t.Cleanup(stop)
	select {
	case <-w.Ready():
	case <-ended:
		t.Fatal("Run returned early")
	}
	return w, stop
}

// waitRows waits until n events meet a condition.
func waitRows(t *testing.T, db *pgtest.DB, n int, where string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		var got int
		err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox WHERE "+where).Scan(&got)
		if err == nil && got != n {
			err = fmt.Errorf("%d rows with %s, want %d", got, where, n)
		}
		return err
	})
}

func TestWorkerArchives(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec := func(sql string) {
		if _, err := db.Pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}', now() - i * interval '1 day' FROM generate_series(1, 40) i`)
	var warned atomic.Bool
	log := zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, level zerolog.Level, message string) {
		if level == zerolog.WarnLevel && strings.HasPrefix(message, "archive_overdue") {
			warned.Store(true)
		}
	}))
	later := time.Now().UTC().Add(12 * time.Hour).Format("15:04")
	w, _ := runWorker(t, Config{DatabaseURL: db.URL, ArchiveAt: later, Retention: 10 * 24 * time.Hour, Log: log}, nil)
	pgtest.Eventually(t, func() error {
		if !warned.Load() {
			return errors.New("the worker has not logged archive_overdue")
		}
		return nil
	})
	waitRows(t, db, 40, "true") // The start deletes nothing.

	at, err := w.cfg.archiveTime()
	if err != nil {
		t.Fatal(err)
	}
	a := w.newArchiver(*at, &database{Database: &connect.Database{Pool: db.Pool}}, w.poller.Load())
	if !a.IsLeader() {
		t.Error("the worker is not the leader")
	}
	a.RunOnce(t.Context())
	waitRows(t, db, 9, "true")
}

// Replicas share the work only if their destinations are equal. So the text must not depend on how
// often a release has asked for it.
func TestDestinationIsStable(t *testing.T) {
	t.Parallel()
	for subscribers, want := range map[string]string{"": "", "b a": "a, b", "a a": "a", "b a b a b": "a, b"} {
		w, err := NewWorker(Config{DatabaseURL: "postgres://h/d"})
		if err != nil {
			t.Fatal(err)
		}
		for i, name := range strings.Fields(subscribers) {
			err := w.Subscribe(fmt.Sprint("Type", i), name, HandlerFunc(func(context.Context, *Event) error { return nil }))
			if err != nil {
				t.Fatal(err)
			}
		}
		for call := range 3 {
			if got := w.destination(); got != want {
				t.Errorf("subscribers %q, call %d: got %q, want %q", subscribers, call, got, want)
			}
		}
	}
}

func TestWorkerReportsItsGroupAndClockOffset(t *testing.T) {
	t.Parallel()
	w, _ := runWorker(t, Config{DatabaseURL: pgtest.Database(t).ClockAhead(t, "3 hours"), Group: "billing"}, Typed(ignore[int]))
	if got := w.Group(); got != "billing" {
		t.Errorf("group = %q, want billing, as configured", got)
	}
	if got := w.ClockOffset(); got.Round(time.Hour) != 3*time.Hour {
		t.Errorf("clock offset = %s, want about 3h: the database's clock is that far ahead", got)
	}
}

func TestSubscriberIsEitherFormerOrUnrelated(t *testing.T) {
	t.Parallel()
	w, _ := unstartedWorker(t)
	err := w.Subscribe("Paid", "ledger", Typed(ignore[int]), WithFormerSubscriber("mail"), WithUnrelatedSubscriber("mail"))
	if want := `"mail" cannot be both`; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("error = %v, want %s: the two options contradict each other", err, want)
	}
}

func TestYieldsToPool(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "postgres://127.0.0.1:1/unused")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	w, err := NewWorker(Config{Pool: pool, Group: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	plain := func(context.Context, *Event, int) error { return nil }
	inTx := func(context.Context, pgx.Tx, *Event, int) error { return nil }
	paid := Define[int]("Paid", "order")
	err = errors.Join(
		paid.Subscribe(w, "plain", plain),
		paid.Subscribe(w, "chosen", plain, WithConcurrency(64)),
		paid.SubscribeTx(w, "definition", pool, inTx),
		paid.SubscribeTxBatch(w, "batch", pool, inTx),
		w.Subscribe("Paid", "typed", TypedTx(pool, inTx)),
		w.Subscribe("Paid", "sink", sink.Discard{}),
		paid.SubscribeTx(w, "mixed", pool, inTx),
		w.Subscribe("Placed", "mixed", Typed(plain)),
	)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for i, yields := range w.yieldsToPool() {
		if yields {
			got = append(got, w.dispatcher.Subscribers()[i])
		}
	}
	if want := []string{"plain", "mixed"}; !slices.Equal(got, want) {
		t.Errorf("the subscribers %v yield, want %v: only ordinary handlers without a chosen concurrency", got, want)
	}
}

func TestLateMiddlewareStopsTheWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	newWorker := func() *Worker {
		w, err := NewWorker(Config{DatabaseURL: db.URL, Group: "shop"})
		expect.NoError(t, err)
		expect.NoError(t, w.Subscribe("Paid", "mail", sink.Discard{}))
		return w
	}
	late := func(next Handler) Handler { return next }
	const want = "call Use before Run"

	w := newWorker()
	expect.NoError(t, w.DryRun(t.Context()))
	w.Use(nil)
	expect.NoError(t, w.DryRun(t.Context()))
	w.Use(late)
	expect.Error(t, w.DryRun(t.Context()), want)
	_, err := w.Drain(t.Context())
	expect.Error(t, err, want)
	expect.Error(t, w.Run(t.Context()), want)

	running := newWorker()
	go func() {
		select {
		case <-running.Ready():
			running.Use(late)
		case <-t.Context().Done():
		}
	}()
	expect.Error(t, running.Run(t.Context()), want)
}
