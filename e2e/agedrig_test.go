package e2e_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/tempdb/aged"
)

// oldOutbox is an outbox with the long history of package aged, behind a proxy that adds a round
// trip of 2 ms. It measures the load that its clients put on the server.
type oldOutbox struct {
	t          *testing.T
	db         *pgtest.DB
	far        string // the connection URL through the proxy
	statements atomic.Int64
	pools      []*pgxpool.Pool
	workers    []*running

	mu  sync.Mutex
	got map[agedDelivery]int // the number of times each delivery happened
}

type agedDelivery struct {
	group, subscriber string
	id                int64
}

func newOldOutbox(t *testing.T, events int) *oldOutbox {
	o := &oldOutbox{t: t, db: pgtest.Database(t), got: make(map[agedDelivery]int)}
	for _, table := range []string{"outbox", "outbox_owed", "outbox_mark", "outbox_subscriber"} {
		// Autovacuum would distort the counters.
		o.db.Exec(t, "ALTER TABLE events."+table+" SET (autovacuum_enabled = off)")
	}
	err := aged.Fill(t.Context(), o.db.Pool, events, aged.Subscribers)
	if err != nil {
		t.Fatal(err)
	}
	o.db.Pool.Reset() // a session reports its counts when it ends
	proxy := o.db.Proxy(t)
	proxy.Delay(time.Millisecond)
	o.far = o.db.Through(t, proxy)
	t.Cleanup(o.disconnect)
	return o
}

func (o *oldOutbox) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	o.statements.Add(1)
	return ctx
}

func (o *oldOutbox) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (o *oldOutbox) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// connect returns a pool whose statements are counted, including those of a worker that uses it.
func (o *oldOutbox) connect() *pgxpool.Pool {
	config, err := pgxpool.ParseConfig(o.far)
	o.must(err)
	config.ConnConfig.Tracer = o
	pool, err := pgxpool.NewWithConfig(o.t.Context(), config)
	o.must(err)
	o.pools = append(o.pools, pool)
	return pool
}

// subscribe returns a function that registers the subscribers that belong to group.
func (o *oldOutbox) subscribe(group string, subscribers []aged.Subscriber) func(*outbox.Worker) {
	return func(w *outbox.Worker) {
		for _, s := range subscribers {
			if s.Group != group {
				continue
			}
			o.must(w.Subscribe(s.Type, s.Name, outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				o.mu.Lock()
				defer o.mu.Unlock()
				o.got[agedDelivery{group, s.Name, e.ID}]++
				return nil
			})))
		}
	}
}

func (o *oldOutbox) start(group string, subscribers []aged.Subscriber) *running {
	w := startWorker(o.t, outbox.Config{Pool: o.connect(), Group: orUnnamed(group), PollInterval: 5 * time.Second}, o.subscribe(group, subscribers))
	o.workers = append(o.workers, w)
	return w
}

func (o *oldOutbox) startAll() {
	for _, group := range aged.Groups {
		o.start(group, aged.Subscribers)
	}
}

// drainAll is `outbox run --once` for each group.
func (o *oldOutbox) drainAll() {
	ctx, cancel := context.WithTimeout(o.t.Context(), waitTimeout)
	defer cancel()
	for _, group := range aged.Groups {
		w := newDrainer(o.t, outbox.Config{Pool: o.connect(), Group: orUnnamed(group)}, nil)
		o.subscribe(group, aged.Subscribers)(w)
		_, err := w.Drain(ctx)
		o.must(err)
	}
}

func (o *oldOutbox) publish(eventType string) int64 {
	return publish1(o.t, o.connect(), newMessage(eventType))
}

// await waits until delivery d has happened exactly the given number of times.
func (o *oldOutbox) await(d agedDelivery, times int) {
	o.t.Helper()
	pgtest.Eventually(o.t, func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.got[d] != times {
			return fmt.Errorf("%+v has happened %d times, want %d", d, o.got[d], times)
		}
		return nil
	})
}

// awaitAll waits until each group has received the event with the given id.
func (o *oldOutbox) awaitAll(id int64) {
	o.t.Helper()
	for _, d := range []agedDelivery{{"", "mail", id}, {"billing", "invoices", id}, {"search", "index", id}} {
		o.await(d, 1)
	}
}

// disconnect stops all workers, and closes all pools.
func (o *oldOutbox) disconnect() {
	for _, w := range o.workers {
		err := w.stop()
		if err != nil {
			o.t.Error(err)
		}
		if n := w.Health().Rescues; n > 0 {
			o.t.Errorf("the sweep has rescued %d events, want 0: the checkpoints must cover every undelivered event", n)
		}
	}
	for _, pool := range o.pools {
		pool.Close()
	}
	o.workers = nil
	o.pools = nil
}

// cost is the work that the server did. rows and buffers cover the outbox's tables and indexes.
type cost struct {
	statements, rows, buffers int64
	took                      time.Duration
}

// measure runs a scenario, from the first connection to the end of the last.
func (o *oldOutbox) measure(scenario func(*oldOutbox)) cost {
	before := o.counters()
	began := time.Now()
	scenario(o)
	o.disconnect()
	took := time.Since(began)
	after := o.counters()
	return cost{after.statements - before.statements, after.rows - before.rows, after.buffers - before.buffers, took}
}

func (o *oldOutbox) counters() cost {
	conn, err := pgx.Connect(o.t.Context(), o.db.URL)
	o.must(err)
	defer conn.Close(o.t.Context())
	pgtest.Eventually(o.t, func() error {
		var others int
		o.must(conn.QueryRow(o.t.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`).Scan(&others))
		if others > 0 {
			return fmt.Errorf("%d other sessions are open, want 0: a session reports its counters when it ends", others)
		}
		return nil
	})
	c := cost{statements: o.statements.Load()}
	o.must(conn.QueryRow(o.t.Context(), `SELECT
		(SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'events')
			+ (SELECT sum(idx_tup_read + idx_scan) FROM pg_stat_user_indexes WHERE schemaname = 'events'),
		(SELECT sum(heap_blks_read + heap_blks_hit + COALESCE(idx_blks_read + idx_blks_hit, 0)) FROM pg_statio_user_tables WHERE schemaname = 'events')`,
	).Scan(&c.rows, &c.buffers))
	return c
}
