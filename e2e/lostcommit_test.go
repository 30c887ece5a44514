//go:build unix

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

// TestLostCommits lets the database lose transactions that handlers have committed, while the
// worker has yet to mark their events. Each event must still be booked once, and in order.
func TestLostCommits(t *testing.T) {
	tier.In(t, tier.Slow, tier.Failover)
	withoutPooler(t, "the test runs its own servers")
	t.Parallel()
	for name, newOutage := range map[string]func(*testing.T) outage{
		"asynchronous failover":        newAsyncFailover,
		"crash of a process":           newProcessCrash,
		"restart, which loses nothing": newCleanRestart,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testLostCommits(t, newOutage(t))
		})
	}
}

func testLostCommits(t *testing.T, o outage) {
	all := bookings(o.loses)
	expect.NoError(t, migrations.Apply(t.Context(), o.server.URL("template1")))
	admin := poolAt(t, o.server.URL("postgres"))
	for name := range all {
		mustExec(t, admin, "CREATE DATABASE "+name)
	}
	admin.Close()
	o.prepare()
	for name, b := range all {
		b.start(t, fmt.Sprintf("host=%s user=postgres dbname=%s", o.host, name))
		b.publishFirst(t, poolAt(t, o.server.URL(name)))
	}

	o.beginLoss()
	for _, b := range all {
		close(b.connect)
	}
	for name, b := range all {
		awaitFlag(t, &b.held, name+" to hold its call")
	}
	survivor := o.fail()

	for name, b := range all {
		b.pool = poolAt(t, survivor.URL(name))
		if lost := compareRows(t, b.pool, "booked", 0, "true") == nil; lost != o.loses {
			t.Fatalf("%s: the outage has lost all bookings: %t, want %t", name, lost, o.loses)
		}
		b.survived.Store(true)
		mustExec(t, b.pool, publishPayments, 2)
	}
	for name, b := range all {
		awaitFlag(t, &b.fetched, name+" to fetch after the outage")
		close(b.release)
	}
	for name, b := range all {
		b.check(t, name)
	}
}

func awaitFlag(t *testing.T, flag *atomic.Bool, what string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if !flag.Load() {
			return errors.New("want " + what)
		}
		return nil
	})
}

// outage is a server that fails.
type outage struct {
	server    *temppg.Server
	host      string // leads to the server, and later to the survivor
	loses     bool   // whether the commits after beginLoss are lost
	prepare   func() // runs when the databases exist
	beginLoss func()
	fail      func() (survivor *temppg.Server)
}

func newAsyncFailover(t *testing.T) outage {
	primary := pgtest.Cluster(t)
	var standby *temppg.Server
	route := filepath.Join(filepath.Dir(primary.DataDir()), "route")
	expect.NoError(t, os.Symlink(".", route))
	return outage{
		server:  primary,
		host:    route,
		loses:   true,
		prepare: func() { standby = pgtest.Standby(t, primary) },
		beginLoss: func() {
			var written string
			row := poolAt(t, primary.URL("postgres")).QueryRow(t.Context(), "SELECT pg_current_wal_flush_lsn()::text")
			expect.NoError(t, row.Scan(&written))
			replica := poolAt(t, standby.URL("postgres"))
			awaitRows(t, replica, "pg_last_wal_replay_lsn() replayed", 1, "replayed >= '"+written+"'")
			replica.Close()
			expect.NoError(t, standby.Halt(t.Context(), temppg.Fast))
		},
		fail: func() *temppg.Server {
			expect.NoError(t, errors.Join(primary.Halt(t.Context(), temppg.Immediate), standby.Resume(t.Context())))
			mustExec(t, poolAt(t, standby.URL("postgres")), "SELECT pg_promote()")
			expect.NoError(t, errors.Join(os.Remove(route), os.Symlink(filepath.Dir(standby.DataDir()), route)))
			return standby
		},
	}
}

// newProcessCrash freezes the WAL writer, so that asynchronous commits stay in memory, and then
// kills it. The postmaster survives, and keeps its start time.
func newProcessCrash(t *testing.T) outage {
	server := pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{"synchronous_commit": "off", "wal_buffers": "16MB", "autovacuum": "off", "bgwriter_lru_maxpages": "0"}
	})
	var walWriter int
	return outage{
		server:  server,
		host:    filepath.Dir(server.DataDir()),
		loses:   true,
		prepare: func() {},
		beginLoss: func() {
			pool := poolAt(t, server.URL("postgres"))
			mustExec(t, pool, "CHECKPOINT")
			pgtest.Eventually(t, func() error { return freezeWALWriter(t, pool, &walWriter) })
			t.Cleanup(func() {
				if walWriter != 0 {
					_ = syscall.Kill(walWriter, syscall.SIGCONT)
				}
			})
		},
		fail: func() *temppg.Server {
			witness := poolAt(t, server.URL("postgres"))
			mustExec(t, witness, "SELECT")
			expect.NoError(t, syscall.Kill(walWriter, syscall.SIGKILL))
			killed := walWriter
			walWriter = 0
			pgtest.Eventually(t, func() error {
				const query = "SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter' AND pid <> $1"
				return witness.QueryRow(t.Context(), query, killed).Scan()
			})
			return server
		},
	}
}

// freezeWALWriter stops the WAL writer while it sleeps, and so holds no lock.
func freezeWALWriter(t *testing.T, pool *pgxpool.Pool, pid *int) error {
	const query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter' AND wait_event ILIKE 'WalWriterMain'"
	if err := pool.QueryRow(t.Context(), query).Scan(pid); err != nil {
		return err
	}
	expect.NoError(t, syscall.Kill(*pid, syscall.SIGSTOP))
	err := pool.QueryRow(t.Context(), query).Scan(pid)
	if err != nil {
		expect.NoError(t, syscall.Kill(*pid, syscall.SIGCONT))
	}
	return err
}

func newCleanRestart(t *testing.T) outage {
	server := pgtest.Cluster(t)
	return outage{
		server:    server,
		host:      filepath.Dir(server.DataDir()),
		prepare:   func() {},
		beginLoss: func() {},
		fail: func() *temppg.Server {
			expect.NoError(t, server.Restart(t.Context(), temppg.Fast))
			return server
		},
	}
}

// booking is a worker whose subscriber writes a row for each event of one aggregate. The call with
// heldEvent commits before the outage, and returns after it. With the kind "waiting", that call
// begins its transaction only after the outage.
type booking struct {
	kind string

	worker  *running
	pool    *pgxpool.Pool // of the survivor
	connect chan struct{} // closed when handlers may connect
	release chan struct{} // closed when the held call may go on

	published, held, survived, fetched atomic.Bool
}

const (
	firstPayments   = 6
	heldEvent       = 3
	publishPayments = "SELECT events.publish('account', 1, 'Paid', '{}') FROM generate_series(1, $1::int)"
)

// bookings returns workers by the names of their databases.
func bookings(loses bool) map[string]*booking {
	kinds := []string{"pgx", "sql", "shared", "complete", "retry", "resend", "waiting"}
	if !loses {
		kinds = kinds[:1]
	}
	all := make(map[string]*booking)
	for _, kind := range kinds {
		all["booking_"+kind] = &booking{kind: kind}
	}
	return all
}

// publishFirst publishes the events that the survivor has, and whose bookings it may lack.
func (b *booking) publishFirst(t *testing.T, pool *pgxpool.Pool) {
	defer pool.Close()
	b.published.Store(true)
	mustExec(t, pool, "CREATE TABLE booked (position serial, event bigint, attempt int)")
	if b.kind != "resend" {
		mustExec(t, pool, publishPayments, firstPayments)
		return
	}
	mustExec(t, pool, strings.Replace(publishPayments, "$1", fmt.Sprint(firstPayments), 1)+`;
		UPDATE events.outbox SET published_at = now();
		INSERT INTO events.outbox_mark SELECT s.name, 0, bit_or(set_bit(0::bit(1024), e.id::int, 1))
		FROM events.outbox e, events.outbox_subscriber s GROUP BY 1;
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, false FROM events.outbox e, events.outbox_subscriber s;
		NOTIFY `+pgnames.RetryChannel)
}

// check compares the handler's rows with the events, once all of those count as delivered.
func (b *booking) check(t *testing.T, name string) {
	t.Helper()
	eventually(t, b.pool, firstPayments+2, "published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox_owed)")
	expect.NoError(t, b.worker.stop())
	var events, booked, failed []int64
	expect.NoError(t, b.pool.QueryRow(t.Context(), `SELECT ARRAY(SELECT id FROM events.outbox ORDER BY id),
		ARRAY(SELECT event FROM booked ORDER BY position), ARRAY(SELECT event FROM booked WHERE attempt > 1)`).Scan(&events, &booked, &failed))
	expect.List(t, name+": booked events", booked, events)
	if b.kind != "retry" {
		expect.Items(t, name+": events that have used an attempt", failed)
	}
	expect.NoError(t, compareRows(t, b.pool, "events.outbox_receipt", 0, "true"))
	expect.Equal(t, name+": events_replaced is logged", strings.Contains(b.worker.log.String(), "events_replaced"), false)
	b.pool.Close()
}

func (b *booking) hold(t *testing.T, e *outbox.Event) {
	if e.ID == heldEvent && !b.held.Swap(true) {
		awaitClosed(t, b.release)
	}
}

func awaitClosed(t *testing.T, c <-chan struct{}) {
	select {
	case <-c:
	case <-t.Context().Done():
	}
}

func (b *booking) start(t *testing.T, address string) {
	b.connect = make(chan struct{})
	b.release = make(chan struct{})
	pool := poolOf(t, address, 4, func(c *pgxpool.Config) {
		c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) {
			if b.published.Load() {
				awaitClosed(t, b.connect)
			}
			return true, nil
		}
	})
	const insert = "INSERT INTO booked (event, attempt) VALUES ($1, $2)"
	book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ any) error {
		if b.kind == "retry" && e.Attempt == 1 && e.ID == heldEvent {
			return errors.New("not yet")
		}
		_, err := tx.Exec(ctx, insert, e.ID, e.Attempt)
		return err
	}
	h := outbox.TypedTx(pool, book)
	switch b.kind {
	case "shared":
		h = outbox.TypedTxBatch(pool, book)
	case "sql":
		db := stdlib.OpenDBFromPool(pool)
		t.Cleanup(func() { _ = db.Close() })
		h = outbox.TypedSQLTx(db, func(ctx context.Context, tx *sql.Tx, e *outbox.Event, _ any) error {
			_, err := tx.ExecContext(ctx, insert, e.ID, e.Attempt)
			return err
		})
	case "waiting":
		inner := h
		h = outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			b.hold(t, e)
			return inner.Handle(ctx, e)
		})
	case "complete":
		h = outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				if err := outbox.Complete(ctx, tx); err != nil {
					return err
				}
				return book(ctx, tx, e, nil)
			})
			switch {
			case errors.Is(err, outbox.ErrAlreadyDelivered):
				return nil
			case err != nil: // The pool still has connections from before the outage.
				return outbox.RetryAfter(time.Millisecond, err)
			}
			b.hold(t, e) // before the worker confirms the commit
			return nil
		})
	}
	cfg := outbox.Config{DatabaseURL: address, PollInterval: time.Second, Retry: outbox.Ladder(time.Millisecond)}
	cfg.Observer.Fetched = func(rows int, _ time.Duration) {
		if rows > 0 && b.survived.Load() {
			b.fetched.Store(true)
		}
	}
	cfg.Observer.Called = func(c outbox.Call) {
		if c.Error == "" {
			b.hold(t, c.Event)
		}
	}
	b.worker = startWorker(t, cfg, func(w *outbox.Worker) {
		w.Subscribe("Paid", "ledger", h, outbox.Transactional(), outbox.WithTimeout(never))
	})
}
