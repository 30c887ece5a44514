package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	countLocks  = "SELECT count(*) FROM pg_locks WHERE pid = $1 AND locktype = 'advisory'"
	transaction = "SELECT virtualxid FROM pg_locks WHERE pid = $1 AND locktype = 'virtualxid'"
	hasSnapshot = "SELECT backend_xmin IS NOT NULL FROM pg_stat_activity WHERE pid = $1"
)

// hold makes o a pooled session with two locks, and starts its watchdog. The statements run in the
// hold's first transaction.
func (o *owner) hold(statements ...string) (holder, probe *wire) {
	ctx, cancel := context.WithCancel(o.t.Context())
	defer cancel() // The hold must outlast its context.
	holder = o.connect()
	probe = o.connect()
	tx, err := pgsession.Begin(ctx, holder.conn, pgsession.Owning)
	expect.NoError(o.t, err)
	locks := HoldLocks{LockKey: holder.pid, FirstKeys: []int32{holder.pid}, SecondKeys: []int32{1}}
	expect.NoError(o.t, eventsdb.New(tx).HoldInTransaction(ctx, locks))
	for _, sql := range statements {
		_, err = tx.Exec(ctx, sql)
		expect.NoError(o.t, err)
	}
	o.Hold = NewHold(ctx, HoldConns{Holder: holder.conn, Probe: probe.conn, Work: o.wire.conn}, locks)
	o.t.Cleanup(o.Hold.End)
	o.watch()
	synctest.Wait()
	return holder, probe
}

// expectLoss checks that a statement fails with text, and that the worker does not go on.
func (o *owner) expectLoss(text string) {
	o.t.Helper()
	err := o.run("SELECT")
	expect.Error(o.t, err, text)
	expect.MustEqual(o.t, "Rejected, after which the worker would keep the session,", o.Rejected(err), false)
	expect.MustEqual(o.t, "Alive without the locks", o.Alive(), false)
}

func TestHold(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)

	simulate(t, db, "it moves the locks to a new transaction every second, until it ends", func(t *testing.T, o *owner) {
		holder, probe := o.hold()
		holder.keepsSession.Store(true)
		for range 3 {
			expect.MustEqual(t, "the transaction has a snapshot", o.ask(hasSnapshot, holder.pid), "false")
			before := o.ask(transaction, holder.pid)
			pass(time.Second - 1)
			expect.MustEqual(t, "the transaction within a second", o.ask(transaction, holder.pid), before)
			pass(1)
			expect.MustEqual(t, "the transaction is new after a second", o.ask(transaction, holder.pid) != before, true)
			expect.MustEqual(t, "locks after a renewal", o.ask(countLocks, holder.pid), "2")
		}
		o.Hold.End()
		expect.MustEqual(t, "locks left in the pooler's session", o.ask(countLocks, holder.pid), "0")
		expect.MustEqual(t, "the holder's connection is closed", holder.conn.IsClosed(), true)
		expect.MustEqual(t, "the probe's connection is closed", probe.conn.IsClosed(), true)
		expect.NoError(t, o.wire.conn.Ping(t.Context())) // The worker still has to notify the standbys.
		o.expectLoss("the worker has released its lock")
	})

	simulate(t, db, "a renewal that fails halfway leaves no lock in the pooler's session", func(t *testing.T, o *owner) {
		holder, _ := o.hold(`ALTER FUNCTION pg_advisory_lock_shared(int, int) RENAME TO replaced;
			CREATE FUNCTION pg_advisory_lock_shared(int, int) RETURNS int LANGUAGE sql AS 'SELECT $1 / 0'`)
		holder.keepsSession.Store(true)
		pass(time.Second)
		expect.MustEqual(t, "locks left", o.ask(countLocks, holder.pid), "0")
		o.expectLoss("the transaction with the worker's lock has ended")
	})

	simulate(t, db, "a statement counts only if the locks are confirmed after it", func(t *testing.T, o *owner) {
		holder, _ := o.hold()
		o.ask("SELECT pg_terminate_backend($1)", holder.pid)
		o.ask("SELECT pg_advisory_xact_lock($1, 0)", holder.pid)
		o.expectLoss("the transaction with the worker's lock has ended")
	})

	simulate(t, db, "a statement that the server rejects leaves it intact", func(t *testing.T, o *owner) {
		o.hold()
		expect.MustEqual(t, "Rejected(a division by zero)", o.Rejected(o.run("SELECT 1/0")), true)
		expect.NoError(t, o.run("SELECT"))
	})

	simulate(t, db, "a late confirmation does not extend the lease", func(t *testing.T, o *owner) {
		holder, _ := o.hold()
		holder.delay(100 * ms)
		expect.NoError(t, o.run("SELECT"))
		holder.delay(0)
		pass(Lease - 100*ms)
		expect.MustEqual(t, "Alive one lease after the statement", o.Alive(), false)
	})

	simulate(t, db, "a pooled session neither listens nor discards plans", func(t *testing.T, o *owner) {
		o.hold()
		expect.NoError(t, o.Listen(t.Context()))
		expect.MustEqual(t, "ListensForRetries", o.ListensForRetries(), false)
		expect.NoError(t, o.RunWrite(t.Context(), "write", o.Queries.ReleaseAll))
		expect.MustEqual(t, "discards", o.wire.count("DISCARD PLANS"), 0)
	})

	t.Run("a session without a hold may end it", func(*testing.T) { new(Session).Hold.End() })
}

func TestProbe(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)

	simulate(t, db, "no handler starts while a probe has waited for a second", func(t *testing.T, o *owner) {
		_, probe := o.hold()
		probe.delay(2 * time.Second)
		pass(probeInterval + time.Second - 1)
		expect.MustEqual(t, "Alive within the second", o.Alive(), true)
		pass(1)
		expect.MustEqual(t, "Alive after the second", o.Alive(), false)
		pass(time.Second)
		expect.MustEqual(t, "Alive after the response", o.Alive(), true)
	})

	simulate(t, db, "a pooler that pauses gets its session back, and a queued statement ends", func(t *testing.T, o *owner) {
		holder, probe := o.hold()
		probe.delay(never)
		o.wire.delay(never)
		began := time.Now()
		o.expectLoss(ErrStalled.Error())
		expect.MustEqual(t, "the statement's duration", time.Since(began), probeInterval+StallLimit)
		synctest.Wait()
		expect.MustEqual(t, "locks left", o.ask(countLocks, holder.pid), "0")
	})

	simulate(t, db, "a failed probe ends the hold", func(t *testing.T, o *owner) {
		_, probe := o.hold()
		expect.NoError(t, probe.Close())
		pass(probeInterval)
		o.expectLoss("the pooler has failed a probe")
	})
}
