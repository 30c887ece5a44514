package partitionlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestHandover(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, c := range []struct {
		owner, standby mode
		log            string
	}{
		{single, single, "info standby"},
		{single, sharing, "info standby, warn other_workers_differ"},
		{sharing, single, "info standby, warn other_workers_differ"},
		{pooled, pooled, "info standby"},
	} {
		simulate(t, db, fmt.Sprintf("from a %s worker to a %s one", c.owner, c.standby), func(t *testing.T, g *group) {
			owner := g.owner(c.owner)
			standby := g.worker(c.standby)
			for range 2 {
				standby.expectToStandBy(oneAttempt, "the lock is taken")
			}
			standby.expectLog("after two attempts", c.log)
			standby.expectDisconnected()

			standby.OnLockBusy = func() {
				standby.OnLockBusy = func() {}
				owner.release()
				standby.Nudge()
			}
			standby.expectToOwn(oneAttempt, "a nudge makes it try at once")
			standby.expectLog("after the handover", "info owner")
			expect.MustEqual(t, "the release was announced", g.notified(), true)
			owner.expectDisconnected()

			var reported error
			standby.OnFailure = func(err error) { reported = err }
			standby.Abandon(t.Context(), standby.held, session.ErrSilent)
			expect.MustEqual(t, "the failure that Abandon reports", reported, session.ErrSilent)
			standby.expectLog("after Abandon", "warn owner_lost")
			standby.expectDisconnected()
		})
	}
}

func TestAcquire(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)

	simulate(t, db, "each group has a number and a lock of its own", func(t *testing.T, g *group) {
		for number, name := range []string{"", "billing", "shipping"} {
			g.name = name
			expect.MustEqual(t, fmt.Sprintf("the number of group %q", name), g.owner(single).held.GroupNumber, int16(number))
		}
	})

	simulate(t, db, "a standby calls StandBy first, and then every five seconds", func(t *testing.T, g *group) {
		g.owner(single)
		w := g.worker(single)
		var calls int
		w.StandBy = func(context.Context, *pgx.Conn) error {
			calls++
			return nil
		}
		w.OnLockBusy = func() { expect.MustEqual(t, "StandBy precedes OnLockBusy", calls > 0, true) }
		w.expectToStandBy(6*time.Second, "the lock is taken")
		expect.MustEqual(t, "calls in six seconds", calls, 2)
	})

	simulate(t, db, "a replica warns once each time that another setup keeps it out", func(_ *testing.T, g *group) {
		w := g.worker(sharing)
		w.Setup++
		for range 2 {
			other := g.owner(sharing)
			w.expectToStandBy(time.Second, "the setups differ")
			other.release()
			w.expectToOwn(oneAttempt, "the other replica has stopped")
			w.expectLog("of one wait", "warn other_workers_differ, info standby, info owner")
			w.release()
		}
	})

	simulate(t, db, "the delay before a reconnect grows, until a session has worked", func(t *testing.T, g *group) {
		g.owner(single)
		w := g.worker(single)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var attempts []time.Time
		connect := w.Connect
		w.Connect = func(ctx context.Context) (*pgx.Conn, error) {
			attempts = append(attempts, time.Now())
			switch len(attempts) {
			case 10:
				return connect(ctx)
			case 11:
				cancel()
			}
			return nil, errors.New("connection refused")
		}
		w.OnLockBusy = func() { w.FailAt(1) }
		w.OnFailure = func(error) {}
		w.Acquire(ctx)
		if delay := attempts[9].Sub(attempts[8]); delay < time.Second {
			t.Errorf("delay = %s, want at least 1s: nine attempts have failed", delay)
		}
		if delay := attempts[10].Sub(attempts[9]); delay > 200*time.Millisecond {
			t.Errorf("delay = %s, want about 100ms: the worker has just been a standby", delay)
		}
		w.expectLog("of two outages", "warn owner_unreachable, info standby, warn owner_unreachable")
	})

	simulate(t, db, "no worker waits on a server in recovery", func(t *testing.T, g *group) {
		g.replace("pg_is_in_recovery()", "boolean", "true")
		for _, m := range modes {
			w := g.worker(m)
			var busy bool
			w.OnLockBusy = func() { busy = true }
			expect.Error(t, w.acquire(oneAttempt), "in recovery")
			expect.MustEqual(t, "OnLockBusy was called", busy, true)
		}
	})

	simulate(t, db, "replicas cannot share on a server that computes other partitions", func(t *testing.T, g *group) {
		g.replace("uuid_hash(uuid)", "int", "replaced($1) + 1")
		expect.Error(t, g.worker(sharing).acquire(oneAttempt), "start all with --single")
	})
}

func TestFailedStatements(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, m := range modes {
		simulate(t, db, fmt.Sprintf("a %s worker reports each, and drops its locks", m), func(t *testing.T, g *group) {
			w := g.worker(m)
			w.FailEach(t, func() error {
				w.expectDisconnected()
				w.Group = newName()
				return w.acquire(oneAttempt)
			})
		})
	}

	simulate(t, db, "a standby reports each", func(t *testing.T, g *group) {
		g.owner(single)
		w := g.worker(single)
		w.StandBy = func(ctx context.Context, conn *pgx.Conn) error { return conn.QueryRow(ctx, "SELECT").Scan() }
		w.FailEach(t, func() error { return w.acquire(oneAttempt) })
	})

	simulate(t, db, "a failed release closes the session instead", func(t *testing.T, g *group) {
		w := g.owner(single)
		w.FailAt(1)
		w.release()
		w.expectDisconnected()
		expect.MustEqual(t, "a release was announced while the lock was held", g.notified(), false)
	})
}

// afterStatement is a tracer that calls a function after each statement of a connection.
type afterStatement struct{ call func() }

func (a *afterStatement) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (a *afterStatement) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	if a.call != nil {
		a.call()
	}
}

// candidate is a worker that has connected, and can try the owner's lock.
type candidate struct {
	elector *Elector
	conn    *pgx.Conn
	tracer  afterStatement
}

// newCandidate connects a worker. setup is the checksum of its configuration, or 0 for a worker
// that runs alone instead of sharing the events with other replicas.
func newCandidate(t *testing.T, db *pgtest.DB, setup int32) *candidate {
	t.Helper()
	c := &candidate{elector: NewElector(Config{Program: cmp.Or(setup, 3), Setup: setup})}
	config, err := pgx.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	config.RuntimeParams["application_name"] = pgnames.OwnerApplication
	config.Tracer = &c.tracer
	c.conn, err = pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.conn.Close(context.Background()) })
	_, err = c.elector.introduce(t.Context(), c.conn)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// try reports whether the worker gets the ownership.
func (c *candidate) try(t *testing.T) bool {
	t.Helper()
	held, err := c.elector.try(t.Context(), c.conn)
	if err != nil {
		t.Fatal(err)
	}
	return held != nil
}

// `outbox status`, `outbox doctor` and the metrics can read pg_locks at any moment. So a standby
// must not hold the group's lock after any statement of a failed attempt.
func TestStandbyNeverLooksLikeAnOwner(t *testing.T) {
	t.Parallel()
	for name, setups := range map[string]struct{ owner, standby int32 }{
		"both share, with different setups": {owner: 1, standby: 2},
		"the owner works alone":             {owner: 0, standby: 2},
		"the standby works alone":           {owner: 1, standby: 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			owner := newCandidate(t, db, setups.owner)
			if !owner.try(t) {
				t.Fatal("the first worker is not the owner")
			}

			standby := newCandidate(t, db, setups.standby)
			statements := 0
			standby.tracer.call = func() {
				statements++
				expectOneOwnerAndOneStandby(t, db, fmt.Sprint("after statement ", statements))
			}
			if standby.try(t) {
				t.Error("the second worker is an owner too")
			}
			if statements == 0 {
				t.Error("the tracer has seen no statement")
			}
		})
	}
}

// Two differently configured workers can both find the lock free. The one that takes it second must
// release it again.
func TestDifferentSetupsTryAtOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	slow := newCandidate(t, db, 1)
	quick := newCandidate(t, db, 2)
	slow.tracer.call = func() {
		slow.tracer.call = nil
		if !quick.try(t) {
			t.Error("the worker that locks first is not the owner")
		}
	}
	if slow.try(t) {
		t.Error("both workers are owners")
	}
	expectOneOwnerAndOneStandby(t, db, "after both attempts")
}

func expectOneOwnerAndOneStandby(t *testing.T, db *pgtest.DB, when string) {
	t.Helper()
	workers, err := status.FindWorkers(t.Context(), db.Pool)
	expect.NoError(t, err)
	expect.MustEqual(t, "owners "+when, len(workers.Owners), 1)
	expect.MustEqual(t, "standbys "+when, workers.Standbys, 1)
}
