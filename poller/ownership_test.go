package poller

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func TestStandbyTakesOverFromAWorkerThatStops(t *testing.T) {
	t.Parallel()
	inBothGroups(t, func(t *testing.T, inGroup func(*Config)) {
		db := pgtest.Database(t)
		first := start(t, db, nil, inGroup)
		second := start(t, db, nil, inGroup)
		if first.Stats().Owner == second.Stats().Owner {
			t.Fatalf("Owner = %t for both workers, want exactly one owner", first.Stats().Owner)
		}
		insertMany(t, db.Pool, 10, 2)
		first.Wake()
		first.waitRows(20, delivered)
		if n := len(second.seen()); n != 0 {
			t.Fatalf("the standby handled %d events, want 0: only the owner fetches", n)
		}
		first.wait("a sweep", func() bool { return !first.Stats().LastSweep.IsZero() })
		if s := second.Stats(); !s.LastSweep.IsZero() {
			t.Errorf("the standby's LastSweep = %s, want zero: only the owner sweeps", s.LastSweep)
		}
		if err := first.stop(); err != nil {
			t.Fatalf("stop: %v, want a clean shutdown", err)
		}
		if s := first.Stats(); !s.LastSweep.IsZero() {
			t.Errorf("LastSweep = %s after the stop, want zero: the worker is no longer the owner", s.LastSweep)
		}
		insert(t, db.Pool, 1)
		second.waitCalls(1)
	})
}

func TestOwnership(t *testing.T) {
	t.Parallel()
	t.Run("a worker that has started knows that it is the owner", func(t *testing.T) {
		t.Parallel()
		for range 10 { // Each worker has a database of its own.
			if b := start(t, pgtest.Database(t), nil); !b.isOwner() {
				t.Fatal("Owner() = false after the start, want true: there is no other worker")
			}
		}
	})

	t.Run("a worker whose session is killed owns again and repeats nothing that it still holds", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 3, 1)
		release := make(chan struct{})
		b := start(t, db, func(context.Context, *event.Event) error { <-release; return nil })
		b.waitCalls(1)
		b.killOwner()
		b.wait("ownership to be lost", func() bool { return strings.Contains(b.log.String(), "owner_lost") })
		b.wait("ownership to be back", func() bool { return b.Stats().Owner })
		insert(t, db.Pool, 2)
		b.Wake()
		b.waitCalls(2) // The second aggregate is not blocked.
		close(release)
		b.waitRows(4, delivered)
		b.checkOrder(4)
	})

	t.Run("a rejected fetch keeps the lock and repeats nothing", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 10, 4)
		release := make(chan struct{})
		b := start(t, db, func(context.Context, *event.Event) error { <-release; return nil })
		b.waitCalls(4)
		lock, pid := b.fetchUnderLock(db)
		b.exec("SELECT pg_cancel_backend($1)", pid)
		b.wait("the failure to be noted", func() bool { return strings.Contains(fmt.Sprint(b.Stats().FetchCause), "57014") })
		commit(t, lock)
		b.wait("the recovery to be noted", func() bool { return strings.Contains(b.log.String(), "fetch_recovered") })
		close(release)
		b.waitRows(40, delivered)
		b.checkOrder(40)
		log := b.log.String()
		if strings.Contains(log, "owner_lost") {
			t.Error("the log has owner_lost, want the lock kept: the session has survived")
		}
		if n := strings.Count(log, "fetch_failing"); n != 1 {
			t.Errorf("the log has fetch_failing %d times, want once: one fetch was cancelled", n)
		}
		if got := b.Stats().FetchCause; got != nil {
			t.Errorf("FetchCause = %v, want none after the recovery", got)
		}
	})

	t.Run("an administrator who replaces the table makes no second owner", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 2, 1)
		release := make(chan struct{})
		b := start(t, db, func(context.Context, *event.Event) error { <-release; return nil })
		b.waitCalls(1)
		b.exec(replaceTable)
		other, err := eventsdb.New(db.Connect(t)).TryOwn(t.Context(), b.ownerLock())
		if err != nil {
			t.Fatalf("try the owner's lock: %v", err)
		}
		if other.Owned {
			t.Fatal("another session got the owner's lock, want it refused: the lock must not depend on the table")
		}
		close(release)
		insert(t, db.Pool, 1)
		b.Wake()
		b.waitRows(3, delivered)
		b.checkOrder(3)
	})

	t.Run("a connection that goes silent is given up although it looks open", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		proxy := db.Proxy(t)
		direct := connectTo(t, db.URL, "owner")
		proxied := connectTo(t, db.Through(t, proxy), "owner")
		var connects atomic.Int64
		b := prepare(t, db, nil, func(c *Config) {
			c.Connect = func(ctx context.Context) (*pgx.Conn, error) {
				if connects.Add(1) == 1 {
					return proxied(ctx)
				}
				return direct(ctx)
			}
		})
		b.run()
		insert(t, db.Pool, 1)
		b.Wake()
		b.waitCalls(1)
		proxy.Blackhole()
		insert(t, db.Pool, 1)
		b.Wake()
		b.wait("ownership to be lost", func() bool { return strings.Contains(b.log.String(), "owner_lost") })
		b.waitCalls(2)
		b.checkOrder(2)
	})
}

// replaceTable replaces events.outbox with a copy, like the tools that rewrite a table online.
const replaceTable = `
	LOCK TABLE events.outbox;
	CREATE TABLE events.copy (LIKE events.outbox INCLUDING ALL);
	INSERT INTO events.copy SELECT * FROM events.outbox;
	ALTER SEQUENCE events.outbox_id_seq OWNED BY events.copy.id;
	DROP TABLE events.outbox CASCADE;
	ALTER TABLE events.copy RENAME TO outbox`

func TestInspect(t *testing.T) {
	t.Parallel()
	inBothGroups(t, testInspect)
}

func testInspect(t *testing.T, inGroup func(*Config)) {
	t.Run("a standby warns once of a lock that no worker holds, and takes over when it is free", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := prepare(t, db, nil, inGroup)
		if b.cfg.Group != "" {
			b.adoptOutcomes() // The group needs a number for its lock.
		}
		holder := db.Connect(t)
		if _, err := holder.Exec(t.Context(), "SELECT set_config('application_name', 'left in a pooler', false), pg_advisory_lock($1, 0)", b.ownerLock()); err != nil {
			t.Fatal(err)
		}
		b.run()
		const event = `"lock_holder_is_not_a_worker"`
		b.wait("the warning", func() bool { return strings.Contains(b.log.String(), event) })
		for _, fact := range []string{`"level":"warn"`, fmt.Sprintf(`"pid":%d`, holder.PgConn().PID()), `"user":"`, `"application":"left in a pooler"`, `"client":"`} {
			if !strings.Contains(b.log.String(), fact) {
				t.Errorf("the log does not say %s:\n%s", fact, b.log)
			}
		}
		if err := holder.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		b.wait("ownership", func() bool { return b.Stats().Owner })
		if n := strings.Count(b.log.String(), event); n != 1 {
			t.Errorf("%d warnings:\n%s", n, b.log)
		}
	})
}

// killOwner terminates the backend that holds the group's lock.
func (b *bundle) killOwner() {
	b.t.Helper()
	b.exec(`SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND classid::bigint = $1
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`, int64(b.ownerLock()))
}

func TestOutages(t *testing.T) {
	t.Parallel()
	t.Run("a crash of the database in the middle of a drain loses nothing", func(t *testing.T) {
		t.Parallel()
		server := pgtest.Cluster(t)
		db := pgtest.DatabaseOn(t, server)
		const n = 5000
		insertMany(t, db.Pool, n/50, 50)
		b := start(t, db, func(context.Context, *event.Event) error { time.Sleep(100 * time.Microsecond); return nil })
		for i := range 3 {
			b.waitCalls((i + 1) * n / 5)
			if err := server.Restart(t.Context(), "immediate"); err != nil {
				t.Fatal(err)
			}
		}
		b.wait("all to be published", func() bool {
			var left int
			err := b.pool.QueryRow(context.Background(), "SELECT count(*) FROM events.outbox WHERE NOT ("+delivered+")").Scan(&left)
			return err == nil && left == 0
		})
		seen := b.seen()
		slices.Sort(seen)
		if distinct := len(slices.Compact(seen)); distinct != n {
			t.Errorf("%d events were handled, want %d: a crash may repeat events, but not lose them", distinct, n)
		}
	})

	t.Run("an open transaction that has changed an event holds up that event alone", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 20, 10)
		open := begin(t, db)
		if _, err := open.Exec(t.Context(), "UPDATE events.outbox SET event_type = event_type WHERE id = 7"); err != nil {
			t.Fatal(err)
		}
		failing := int64(33) // Put a failure among the outcomes that are written with event 7.
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID == failing && e.Attempt == 1 {
				return errHandler
			}
			return nil
		})
		b.waitRows(199, delivered)
		b.waitRows(1, "id = 7 AND EXISTS (SELECT FROM events.outbox_bit('"+b.subscriberName()+"', 7))")
		b.waitFailures(0, "true")
		commit(t, open)
		b.waitRows(200, delivered)
		b.wait("the recovery to be noted", func() bool { return b.Stats().SettleCause == nil })
		if calls := len(b.seen()); calls != 201 {
			t.Errorf("got %d calls, want 201: one for each event, and one retry", calls)
		}
	})

	t.Run("outcomes are kept while the database is unavailable", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 5, 4)
		b := prepare(t, db, nil)
		lock := begin(t, db)
		// This lock mode blocks writes but allows reads.
		if _, err := lock.Exec(t.Context(), "LOCK TABLE events.outbox IN EXCLUSIVE MODE"); err != nil {
			t.Fatal(err)
		}
		b.run()
		b.waitCalls(20)
		b.wait("the failure to be noted", func() bool {
			// The write may reach the lock only after the last handler has returned.
			b.exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE wait_event_type = 'Lock' AND datname = current_database()`)
			return strings.Contains(b.log.String(), "settle_failing")
		})
		commit(t, lock)
		b.waitRows(20, delivered)
		b.checkOrder(20)
		b.wait("the recovery to be noted", func() bool { return strings.Contains(b.log.String(), "settle_recovered") })
	})
}
