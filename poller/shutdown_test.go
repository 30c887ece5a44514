package poller

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func TestShutdown(t *testing.T) {
	t.Parallel()
	t.Run("running handlers finish and are settled, and nothing new starts", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 10, 4)
		release := make(chan struct{})
		b := start(t, db, func(context.Context, *event.Event) error { <-release; return nil })
		b.waitCalls(4)
		stopped := make(chan error, 1)
		go func() { stopped <- b.stop() }()
		b.wait("the queues to be dropped", func() bool { return b.Stats().InFlight == 4 })
		close(release)
		if err := <-stopped; err != nil {
			t.Fatalf("stop: %v, want a clean shutdown", err)
		}
		b.waitRows(4, delivered)
		if n := len(b.seen()); n != 4 {
			t.Errorf("got %d calls, want the 4 that were running: none may start during a shutdown", n)
		}
	})

	t.Run("a stop while a fetch is under way leaves running handlers to their end", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 10, 4)
		release := make(chan struct{})
		b := start(t, db, func(context.Context, *event.Event) error { <-release; return nil })
		b.waitCalls(4)
		standby := start(t, db, nil)
		lock, pid := b.fetchUnderLock(db)

		stopped := make(chan error, 1)
		go func() { stopped <- b.stop() }()
		b.wait("the stop to be noticed", func() bool { return b.Stats().InFlight == 4 })
		commit(t, lock)
		b.wait("the fetch to end", func() bool {
			state := b.sessionState(pid)
			return state != "active" && state != "blocked"
		})
		other, err := eventsdb.New(db.Connect(t)).TryOwn(t.Context(), b.ownerLock())
		if err != nil {
			t.Fatalf("try the owner's lock: %v", err)
		}
		if other.Owned {
			t.Fatal("another session got the owner's lock, want it refused: handlers are still running")
		}
		close(release)
		if err := <-stopped; err != nil {
			t.Fatalf("stop: %v, want a clean shutdown", err)
		}
		standby.waitRows(40, delivered)
		if calls := len(b.seen()) + len(standby.seen()); calls != 40 {
			t.Errorf("got %d calls, want 40: a clean handover repeats no event", calls)
		}
	})

	t.Run("a stop does not wait for a fetch once nothing is in flight", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.fetchUnderLock(db) // The lock is held until the test ends.
		if err := b.stop(); err != nil {
			t.Errorf("stop: %v, want a clean shutdown although the fetch is blocked", err)
		}
	})

	t.Run("a handler that outlives the grace is cut off, which consumes no attempt", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db.Pool, 1)
		b := start(t, db, func(ctx context.Context, _ *event.Event) error { <-ctx.Done(); return ctx.Err() },
			func(c *Config) { c.ShutdownGrace = time.Millisecond })
		b.waitCalls(1)
		if err := b.stop(); err != nil {
			t.Fatalf("stop: %v, want a clean shutdown: the handler returns when it is cancelled", err)
		}
		b.waitRows(1, "published_at IS NULL AND retry_count = 0 AND next_retry_at IS NULL AND last_error IS NULL")
		b.waitFailures(0, "true")
	})

	t.Run("a handler that ignores its context is left behind, and Run says so", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db.Pool, 1)
		release := make(chan struct{})
		b := prepare(t, db, func(context.Context, *event.Event) error { <-release; return nil },
			func(c *Config) { c.ShutdownGrace = time.Millisecond })
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- b.Run(ctx) }()
		b.waitCalls(1)
		cancel()
		if err := <-ended; !errors.Is(err, errHandlersRemain) {
			t.Errorf("Run returned %v, want errHandlersRemain: the handler is still running", err)
		}
		close(release)
		b.wait("the handler to return", func() bool { return b.Stats().Handling == 0 })
	})
}

// fetchUnderLock locks the table and waits until a fetch is blocked on that lock. It returns the
// locking transaction and the pid of the blocked backend.
func (b *bundle) fetchUnderLock(db *pgtest.DB) (lock pgx.Tx, pid int32) {
	b.t.Helper()
	lock = begin(b.t, db)
	if _, err := lock.Exec(b.t.Context(), "LOCK TABLE events.outbox"); err != nil {
		b.t.Fatal(err)
	}
	pid = b.session.Load().PID
	// Check pg_locks, because an active session could be running a statement that is not blocked.
	const waits = "SELECT EXISTS (SELECT FROM pg_locks WHERE pid = $1 AND relation = 'events.outbox'::regclass AND NOT granted)"
	b.wait("a fetch that waits for the lock", func() bool {
		b.Wake()
		var waiting bool
		err := lock.QueryRow(b.t.Context(), waits, pid).Scan(&waiting)
		if err != nil {
			b.t.Fatal(err)
		}
		return waiting
	})
	return lock, pid
}

func (b *bundle) sessionState(pid int32) string {
	b.t.Helper()
	state, err := eventsdb.New(b.pool).SessionState(context.Background(), pid)
	if err != nil {
		b.t.Fatal(err)
	}
	return state
}
