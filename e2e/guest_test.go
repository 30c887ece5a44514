package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
)

// poolReader is a handler that reads from the service's pool, and counts its calls.
type poolReader struct {
	pool           *pgxpool.Pool
	running, ended atomic.Int32
}

func (r *poolReader) Handle(ctx context.Context, _ *outbox.Event) error {
	r.running.Add(1)
	defer r.ended.Add(1)
	defer r.running.Add(-1)
	_, err := r.pool.Exec(ctx, "SELECT pg_sleep(0.02)")
	return err
}

// apiCaller is a handler that needs no connection, and counts its calls.
type apiCaller struct {
	running atomic.Int32
	full    atomic.Bool // two subscribers have run all their calls at once
}

func (c *apiCaller) Handle(ctx context.Context, _ *outbox.Event) error {
	running := c.running.Add(1)
	defer c.running.Add(-1)
	if running == 2*64 {
		c.full.Store(true)
	}
	return pause.For(ctx, 100*time.Millisecond)
}

// blockedHandler is a handler that needs no connection, and waits for its blocker.
type blockedHandler struct{ *blocker }

func (h blockedHandler) Handle(context.Context, *outbox.Event) error { return h.block() }

// blockedSink is a [blockedHandler] that counts as a sink.
type blockedSink struct{ blockedHandler }

func (blockedSink) Subscriber() string { return "sink" }

// Two workers share the pool. Each would run 128 calls that wait for it.
func TestBacklogWaitsInTheWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool := poolOf(t, db.URL, 4)
	reader := &poolReader{pool: pool}
	api := &apiCaller{}
	var workers []*running
	for _, group := range []string{"shop", "billing"} {
		workers = append(workers, startWorker(t, outbox.Config{Pool: pool, Group: group}, func(w *outbox.Worker) {
			_ = w.Subscribe("Placed", "first", reader)
			_ = w.Subscribe("Placed", "second", reader)
			_ = w.Subscribe("Paid", "api", api)
		}))
	}
	backlog(t, db, "Placed", 5000)

	for _, w := range workers {
		awaitLog(t, w, "handlers_held_back")
	}
	pgtest.Eventually(t, func() error {
		if got := reader.running.Load(); got > 32 {
			return fmt.Errorf("%d calls use a pool of four, want at most 32", got)
		}
		return nil
	})
	backlog(t, db, "Paid", 10_000)
	pgtest.Eventually(t, func() error {
		if !api.full.Load() {
			return fmt.Errorf("%d calls need no connection, want 64 for each worker", api.running.Load())
		}
		return nil
	})

	for _, w := range workers {
		w.checkNoAttemptUsed(db)
		log := w.log.String()
		if strings.Count(log, "handlers_held_back") != 1 || strings.Contains(log[strings.Index(log, "handlers_held_back"):], "/api") {
			t.Errorf("got the log\n%s\nwant one line handlers_held_back, for the subscribers that use the pool", log)
		}
	}
}

// The service holds all connections, so a subscriber that yields runs only its first eight calls.
func TestWhichSubscribersYield(t *testing.T) {
	t.Parallel()
	plain := func(b *blocker) outbox.Handler { return blockedHandler{b} }
	for name, c := range map[string]struct {
		handler     func(*blocker) outbox.Handler
		concurrency int
		options     []outbox.SubscribeOption
		want        int32
	}{
		"Concurrency":     {handler: plain, concurrency: 64, want: 64},
		"WithConcurrency": {handler: plain, options: []outbox.SubscribeOption{outbox.WithConcurrency(20)}, want: 20},
		"a sink":          {handler: func(b *blocker) outbox.Handler { return blockedSink{blockedHandler{b}} }, want: 64},
		"the default":     {handler: plain, want: 8},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			pool := poolOf(t, db.URL, 2)
			b := newBlocker()
			w := startWorker(t, outbox.Config{Pool: pool, Concurrency: c.concurrency}, func(w *outbox.Worker) {
				_ = w.Subscribe("Placed", "mail", c.handler(b), c.options...)
			})
			t.Cleanup(b.release)
			release := occupy(t, pool)
			backlog(t, db, "Placed", 100)
			awaitLog(t, w, "pool_full")
			b.await(t, c.want)

			release()
			if c.want == 8 {
				b.await(t, 64)
			}
			b.release()
			eventually(t, db.Pool, 100, "published_at IS NOT NULL")
			w.checkNoAttemptUsed(db)
		})
	}
}
