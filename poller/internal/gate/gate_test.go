package gate_test

import (
	"errors"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/gate"
)

func (g *steppedGate) expectClosed(want bool, why string) {
	g.t.Helper()
	if got := g.Closed(); got != want {
		g.t.Fatalf("Closed = %t, want %t: %s", got, want, why)
	}
}

func TestGateThatIsNotStarted(t *testing.T) {
	t.Parallel()
	g := gate.New(nil, nil, nil, zerolog.Nop())
	if !g.Closed() {
		t.Error("Closed = false, want true: another replica operates the gate, and wakes this one")
	}
	g.LeaveOpen()
	if g.Closed() {
		t.Error("Closed = true after LeaveOpen, want false: the worker must poll")
	}
}

func TestGateFollowsRequests(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	g.expectClosed(false, "the gate has no lock yet")
	g.expectToClose("nobody has asked for an open gate")
	g.expectClosed(true, "the gate has the lock")
	if !g.notified[g.conn.PgConn().PID()] {
		t.Error("the gate has sent no NOTIFY, want one: other groups may have missed silent transactions too")
	}

	g.RequestOpen(true)
	g.expect("the loop has asked for an open gate", "open")
	g.expectNotify(true, "the loop must know before publishers fall silent")
	g.expect("the gate stays open", "idle")
	g.expectNotify(false, "the gate is open")
	g.Reclose()
	g.expect("Reclose leaves an open gate open", "idle")

	g.RequestOpen(false)
	g.expectToClose("the loop has asked for a closed gate")
	g.Reclose()
	g.expect("Reclose releases the lock", "open")
	g.expectToClose("Reclose takes the lock again")

	g.stop()
	g.expect("a shutdown logs no warning", "lost", "wake")
}

func TestClosingGateWaitsForSilentTransactions(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	g.exec(g.publisher, "BEGIN; "+publish)
	g.expect("the loop hears of each attempt", "closing", "wait 200ms", "closing", "wait 200ms")
	g.expectClosed(false, "a transaction can still commit without a NOTIFY")

	g.RequestOpen(true)
	g.expect("the loop no longer wants to sleep", "open")
	g.RequestOpen(false)
	g.expect("a request just before the gate becomes idle is not lost", "closing", "wait 200ms")

	g.exec(g.publisher, "COMMIT")
	g.expect("the loop must fetch the silent transaction's event", "closed", "wake", "idle")
}

func TestShutdownInterruptsTheWaitForTheLock(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	g.db.Exec(t, "ALTER FUNCTION events.outbox_close_gate() SET lock_timeout = '1min'")
	g.exec(g.publisher, "BEGIN; "+publish)
	g.expect("the gate tries to close", "closing", "wait 200ms")
	g.stop()
	g.expect("a silent transaction must not delay a shutdown", "lost")
}

func TestGateBehindAnotherGroup(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	other := g.db.Connect(t)
	_, err := eventsdb.New(other).CloseGate(t.Context(), eventsdb.CloseGateParams{Attempts: 1, ClosedKey: pgnames.GateClosedLock})
	if err != nil {
		t.Fatal(err)
	}
	g.expect("the other group's lock makes publishers notify", "closing", "wait 200ms", "closed", "wake")
	g.expect("the gate stays in the queue, and lets the loop sleep", "wait 800ms", "wait 800ms")

	g.exec(other, "SELECT pg_advisory_unlock_all()")
	g.exec(g.publisher, "BEGIN; "+publish)
	g.expect("a silent transaction has begun between two waits", "closing", "closing", "wait 200ms")

	g.exec(g.publisher, "COMMIT")
	g.RequestOpen(true)
	g.expect("a lock that is no longer wanted is passed on at once", "open", "idle")
	g.expectNotify(false, "no group has the lock")
}

// expectLoss expects the gate to give its session up, and waits until the lock is free.
func (g *steppedGate) expectLoss(why string) {
	g.t.Helper()
	g.expect(why, "lost", "gate_lost", "wake", "connect")
	g.expectClosed(false, "the gate has no session")
	if !g.conn.IsClosed() {
		g.t.Fatal("the lost connection is open, want it closed: it may still have the lock")
	}
	g.db.Exec(g.t, "SELECT pg_advisory_xact_lock(key, 'events.outbox'::regclass::oid::int) FROM unnest($1::int[]) key",
		[]int32{pgnames.GateLock, pgnames.GateClosedLock})
}

func TestGateReconnects(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	g.expectToClose("the lock is free")
	g.db.Exec(t, "SELECT pg_terminate_backend($1)", g.conn.PgConn().PID())
	g.expectLoss("an idle gate notices the end of its session")

	g.connectErr = errors.New("connection refused")
	g.expect("an outage is logged once", "wake", "connect")
	g.connectErr = nil
	g.expect("the server is back", "gate_recovered")
	g.expectToClose("the new session does not have the lock yet")
}

func TestFailedStatements(t *testing.T) {
	t.Parallel()
	g := startGate(t)
	g.expect("the gate tries to close", "closing", "wait 200ms")
	g.FailAt(1)
	g.expectLoss("the wait for the lock has failed")

	g.expect("the gate tries again", "gate_recovered", "closing", "wait 200ms", "closed", "wake")
	g.FailAt(1)
	g.expectLoss("the NOTIFY for other groups has got no response")

	g.expect("the gate tries again", "gate_recovered", "closing", "wait 200ms", "closed", "wake")
	g.db.Exec(t, "ALTER TABLE events.outbox_group RENAME TO missing")
	g.expect("a NOTIFY that the server rejects leaves the session intact", "idle")

	g.FailAt(1)
	g.RequestOpen(true)
	g.expect("the gate tries to open", "open")
	g.expectLoss("the release of the lock has failed")
	g.expect("the request outlasts the session", "gate_recovered", "open", "idle")
}
