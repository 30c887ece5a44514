package session

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const ms = time.Millisecond

// The server has finished the statement, but its response is late.
func TestLateResponse(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	dead := ErrSilent.Error()
	for name, c := range map[string]struct {
		prepare func(*owner)
		sentAt  time.Duration // when the statement begins to wait for the server
		latency time.Duration
		endsAt  time.Duration
		err     string
	}{
		"a second and the transit time are the limit": {latency: never, endsAt: 1050 * ms, err: dead},
		"only the wait for the server is silence":     {sentAt: 300 * ms, latency: never, endsAt: 1350 * ms, err: dead},
		"a response in transit is awaited":            {latency: 1025 * ms, endsAt: 1025 * ms},
		"a later statement is watched too": {
			prepare: func(o *owner) { expect.NoError(o.t, o.run("SELECT")) },
			latency: never, endsAt: 1050 * ms, err: dead,
		},
		"a backend that is gone cannot respond": {
			prepare: func(o *owner) { o.PID = 0 },
			latency: never, endsAt: 1050 * ms, err: dead,
		},
		"a slow network gets four more round trips": {
			prepare: func(o *owner) { o.RecordRoundTrip(time.Second) },
			latency: never, endsAt: 5050 * ms, err: dead,
		},
		"one check of the backend is no proof": {
			prepare: func(o *owner) { time.AfterFunc(1025*ms, o.side.Close) },
			latency: 3500 * ms, endsAt: 3500 * ms,
		},
		"a backend that cannot be checked gets a minute": {
			prepare: func(o *owner) { o.side.Close() },
			latency: never, endsAt: time.Minute, err: "does not answer through the pool either",
		},
	} {
		simulate(t, db, name, func(t *testing.T, o *owner) {
			o.watch()
			if c.prepare != nil {
				c.prepare(o)
			}
			o.wire.delay(c.latency)
			began := time.Now()
			err := o.Run(t.Context(), "fetch", func(ctx context.Context) error {
				time.Sleep(c.sentAt)
				return o.Queries.ReleaseAll(ctx)
			})
			expect.Error(t, err, c.err)
			expect.MustEqual(t, "the statement's duration", time.Since(began), c.endsAt)
			expect.MustEqual(t, "reports that the server is still working", len(o.slow), 0)

			pass(time.Minute)
			o.wire.delay(0)
			expect.Error(t, o.run("SELECT"), c.err)
		})
	}
}

func TestWatchdog(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)

	simulate(t, db, "it terminates the backend of a dead connection, which frees the lock", func(t *testing.T, o *owner) {
		o.watch()
		o.wire.keepsSession.Store(true)
		o.wire.delay(never)
		expect.Error(t, o.run("SELECT pg_advisory_lock(1)"), ErrSilent.Error())
		_, err := o.side.Exec(t.Context(), "SET lock_timeout = '30s'; SELECT pg_advisory_xact_lock(1)")
		expect.NoError(t, err)
	})

	simulate(t, db, "it waits while the server works, and reports that after the lease", func(t *testing.T, o *owner) {
		o.watch()
		o.wire.delay(never)
		ended := make(chan error, 1)
		go func() { ended <- o.run("DO $$ BEGIN RAISE WARNING 'begun'; PERFORM pg_sleep(600); END $$") }()
		defer o.Abort(context.Canceled)
		pass(Lease - 1)
		expect.MustEqual(t, "reports within the lease", len(o.slow), 0)
		pass(1)
		expect.MustEqual(t, "reports at the end of the lease", len(o.slow), 1)
		expect.Error(t, <-o.slow, "working on a statement for 5s")
		pass(unreachableTimeout)
		expect.MustEqual(t, "statements that were given up", len(ended), 0)
	})

	simulate(t, db, "it aborts nothing after its end", func(t *testing.T, o *owner) {
		time.AfterFunc(1025*ms, o.StartWatchdog(t.Context()))
		o.wire.delay(never)
		expect.NoError(t, o.run("SELECT"))
	})

	simulate(t, db, "behind a pooler it reports after the lease, and aborts after a minute", func(t *testing.T, o *owner) {
		o.hold()
		o.wire.delay(never)
		expect.Error(t, o.run("SELECT"), "the pooler has not answered for 1m0s")
		expect.MustEqual(t, "reports, one a second", len(o.slow), 55)
		expect.Error(t, <-o.slow, "the pooler has not answered for 5s")
	})
}

func TestLateStatementBlamesOnlyAPossibleLock(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]string{"active": "waits for no lock", "blocked": "hold a lock", "hidden": "hold a lock"} {
		err := slowStatementError(time.Minute, state)
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the report for a backend that is %s = %q, want %q in it", state, err, want)
		}
	}
}
