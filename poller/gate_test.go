package poller

import (
	"context"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller/internal/gate"
)

// listen starts a listener that wakes the poller on each notification, as in a real worker.
func (b *bundle) listen(db *pgtest.DB) {
	b.t.Helper()
	config, err := pgx.ParseConfig(db.URL)
	if err != nil {
		b.t.Fatal(err)
	}
	notified := make(chan struct{}, 1)
	l := listener.New(listener.Config{
		Connect: func(ctx context.Context) (*pgx.Conn, error) {
			return pgx.ConnectConfig(ctx, pgsession.Config(config, "listener"))
		},
		Handlers:     map[string]func(){pgnames.WakeChannel: func() { pause.Signal(notified); b.Wake() }},
		ProbeChannel: pgnames.ProbeChannel,
		SendProbe: func(ctx context.Context, payload string) error {
			_, err := db.Pool.Exec(ctx, "SELECT pg_notify($1, $2)", pgnames.ProbeChannel, payload)
			return err
		},
		Log: zerolog.Nop(),
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = l.Run(ctx) // Run returns nil once ctx is cancelled.
	}()
	b.t.Cleanup(func() {
		cancel()
		<-ended
	})
	<-notified
}

// gateState returns the state of the gate. A standby has none, so it counts as open.
func (b *bundle) gateState() gate.State {
	if g := b.currentGate.Load(); g != nil {
		return g.State()
	}
	return gate.Open
}

// waitGate blocks until the gate is in state s.
func (b *bundle) waitGate(s gate.State) {
	b.t.Helper()
	b.wait("the gate", func() bool { return b.gateState() == s })
}

// terminate terminates the worker sessions with a role such as "gate", and returns their number.
func (b *bundle) terminate(role string) (n int) {
	b.t.Helper()
	err := b.pool.QueryRow(context.Background(), `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE datname = current_database() AND application_name = $1`, pgnames.Application+role).Scan(&n)
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

// gateHolders counts the sessions that hold or await the gate's exclusive lock.
func (b *bundle) gateHolders() (n int) {
	b.t.Helper()
	err := b.pool.QueryRow(context.Background(), `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid = $1
		AND mode = 'ExclusiveLock' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`, pgnames.GateLock).Scan(&n)
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

// beginSilently begins a transaction that takes the gate at its insert, instead of at its commit.
func beginSilently(t *testing.T, db *pgtest.DB) pgx.Tx {
	t.Helper()
	tx := begin(t, db)
	_, err := tx.Exec(t.Context(), "SET CONSTRAINTS ALL IMMEDIATE")
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

// TestGate tests the advisory lock that switches between notifications (closed) and polling (open).
// A "silent" publisher is one that found the gate open, and so commits without NOTIFY.
func TestGate(t *testing.T) {
	t.Parallel()

	t.Run("an idle worker keeps the gate closed, so publishers notify", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.listen(db)
		b.waitGate(gate.Closed)
		for i := range 5 {
			insert(t, db.Pool, 1)
			b.waitCalls(i + 1)
		}
		if s := b.gateState(); s != gate.Closed {
			t.Errorf("a few events have moved it to %d", s)
		}
	})

	t.Run("a worker that stops releases the gate's lock", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.waitGate(gate.Closed)
		if err := b.stop(); err != nil {
			t.Fatal(err)
		}
		// The server may take a moment to end the session.
		b.wait("the lock to be free", func() bool { return b.gateHolders() == 0 })
	})

	t.Run("it opens when events come fast, and closes when they do not", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := prepare(t, db, nil)
		b.paceLimits.OpenAt = 3
		b.paceLimits.OpenWithin = time.Hour
		b.run()
		b.listen(db)
		for range 2 {
			b.waitGate(gate.Closed)
			n := len(b.seen())
			b.wait("the gate to open", func() bool {
				insert(t, db.Pool, 1)
				n++
				return b.gateState() == gate.Open
			})
			insert(t, db.Pool, 1) // This may or may not notify.
			b.waitCalls(n + 1)
			b.waitRows(0, "published_at IS NULL")
		}
	})

	t.Run("an open transaction does not delay other publishers' events", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		slow := beginSilently(t, db)
		insert(t, slow, 1)
		early := beginSilently(t, db)
		insert(t, early, 2)
		b := start(t, db, nil)
		b.listen(db)
		b.waitGate(gate.Closing)
		commit(t, early) // It inserted before the gate began to close, so it does not notify.
		b.waitCalls(1)
		for i := range 5 { // These inserts notify.
			insert(t, db.Pool, 3)
			b.waitCalls(i + 2)
		}
		if s := b.gateState(); s != gate.Closing {
			t.Errorf("the gate is in state %d although a publisher is silent", s)
		}
		commit(t, slow)
		b.waitCalls(7)
		b.waitGate(gate.Closed)
	})

	t.Run("events are still found after the gate's session is terminated", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.listen(db)
		for i := range 5 {
			b.waitGate(gate.Closed)
			// Retry, because the gate may not have reconnected since the previous round.
			b.wait("a session to end", func() bool { return b.terminate("gate") == 1 })
			insert(t, db.Pool, 1)
			b.waitCalls(i + 1)
		}
	})

	t.Run("the worker polls if the gate cannot connect", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil, func(c *Config) {
			c.ConnectGate = func(context.Context) (*pgx.Conn, error) { return nil, context.DeadlineExceeded }
		})
		for i := range 5 {
			insert(t, db.Pool, 1)
			b.waitCalls(i + 1)
		}
		s := b.gateState()
		log := b.log.String()
		if s != gate.Lost || strings.Count(log, "gate_lost") != 1 {
			t.Errorf("state %d, want lost and logged once:\n%s", s, log)
		}
	})

	t.Run("a dead connection is detected when the fallback poll finds an event", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		proxy := db.Proxy(t)
		b := start(t, db, nil, func(c *Config) {
			c.ConnectGate = connectTo(t, db.Through(t, proxy), "gate")
			c.PollInterval = 50 * time.Millisecond
			c.DegradedPollInterval = 50 * time.Millisecond
		})
		b.listen(db)
		b.waitGate(gate.Closed)
		proxy.Blackhole()
		b.terminate("gate")
		b.wait("the lock to be free", func() bool { return b.gateHolders() == 0 })
		events := 0
		// Keep inserting. The gate tests its session only if the fallback poll finds an event, and
		// another kind of fetch may find the first event.
		b.wait("the gate to be lost", func() bool {
			insert(t, db.Pool, 1)
			events++
			b.waitCalls(events)
			return b.Stats().GateLost
		})
		proxy.Heal()
		b.waitGate(gate.Closed)
	})

	t.Run("notifications resume after the table is replaced", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := prepare(t, db, nil, func(c *Config) {
			c.PollInterval = 50 * time.Millisecond
			c.DegradedPollInterval = 50 * time.Millisecond
		})
		b.paceLimits.OpenAt = math.MaxInt // Keep the load from opening and closing the gate.
		b.run()
		b.listen(db)
		b.waitGate(gate.Closed)
		b.exec(replaceTable)
		b.exec(`CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox REFERENCING NEW TABLE AS new_rows
			FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify()`)
		before := b.Stats().Wakes.Calls
		events := 0
		b.wait("an event to be announced", func() bool {
			insert(t, db.Pool, 1)
			events++
			b.waitCalls(events)
			return b.Stats().Wakes.Calls > before
		})
	})

	t.Run("a gate that waits for an open transaction does not delay a takeover", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		slow := beginSilently(t, db)
		insert(t, slow, 1)
		b := start(t, db, nil)
		b.waitGate(gate.Closing)
		standby := start(t, db, nil)
		b.terminate("owner") // This hits both workers, and either may get the lock next.
		b.wait("an owner", func() bool { return b.Stats().Owner != standby.Stats().Owner })
		insert(t, db.Pool, 2)
		b.wait("the event", func() bool { return len(b.seen())+len(standby.seen()) == 1 })
		commit(t, slow)
		b.wait("the event of the open transaction", func() bool { return len(b.seen())+len(standby.seen()) == 2 })
	})

	t.Run("a timed-out attempt to close raises no error for the server to log", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		slow := beginSilently(t, db)
		insert(t, slow, 1)
		conn := db.Connect(t)
		if _, err := conn.Exec(t.Context(), "SET client_min_messages = log; SET lock_timeout = 0"); err != nil {
			t.Fatal(err)
		}
		var closed bool
		if err := conn.QueryRow(t.Context(), "SELECT events.outbox_close_gate()").Scan(&closed); err != nil || closed {
			t.Errorf("closed %v (%v), want false without an error", closed, err)
		}
		commit(t, slow)
		if err := conn.QueryRow(t.Context(), "SELECT events.outbox_close_gate()").Scan(&closed); err != nil || !closed {
			t.Errorf("closed %v (%v), want true", closed, err)
		}
	})
}
