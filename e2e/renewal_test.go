package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// ownerLock is SQL for the first key of the ownership lock, in a database with one group.
var ownerLock = fmt.Sprintf("(SELECT %d + COALESCE(max(number), 0) FROM events.outbox_group)", pgnames.OwnerLock)

// busyReplicas are a pooled owner and its standby behind a pool of two sessions. The owner's
// handler is busy with the first of three events of one aggregate.
type busyReplicas struct {
	db             *pgtest.DB
	pooler         *pgtest.PgBouncer
	owner, standby *running
	finish         func() // lets the handler return

	mu        sync.Mutex
	published []int64
	handled   []int64
}

func startBusyReplicas(t *testing.T, group string) *busyReplicas {
	t.Helper()
	withoutPooler(t, ownPooler)
	r := &busyReplicas{db: pgtest.Database(t)}
	r.pooler = r.db.PgBouncer(t, "pool_mode = transaction", "default_pool_size = 2")
	calls := make(chan *outbox.Event, 100)
	finished := make(chan struct{})
	r.finish = sync.OnceFunc(func() { close(finished) })
	subscribe := func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "test", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			calls <- e
			<-finished
			r.mu.Lock()
			defer r.mu.Unlock()
			r.handled = append(r.handled, e.ID)
			return nil
		}))
	}
	cfg := outbox.Config{DatabaseURL: r.pooler.URL, Pooled: true, PollInterval: time.Second, HandlerTimeout: waitTimeout, Group: orUnnamed(group)}
	r.owner = startWorker(t, cfg, subscribe)
	r.standby = startWorker(t, cfg, subscribe)
	t.Cleanup(r.finish)
	message := newMessage("Placed")
	for range 3 {
		r.published = append(r.published, publish1(t, r.db.Pool, message))
	}
	receive(t, calls)
	return r
}

// checkDelivery fails unless the owner has handled each event once, and in order.
func (r *busyReplicas) checkDelivery(t *testing.T) {
	t.Helper()
	eventually(t, r.db.Pool, len(r.published), isDelivered)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.handled, r.published) {
		t.Errorf("handled %v, want %v: each published event, once and in order", r.handled, r.published)
	}
	if strings.Contains(r.standby.log.String(), `"owner"`) {
		t.Errorf("the standby has taken over, want the owner to keep its role; the standby's log:\n%s", r.standby.log)
	}
}

// hold is the transaction of a pooled owner, as the server shows it between two statements.
type hold struct {
	transaction, locks string
}

// nextHold waits until the owner is in a different transaction from last. That transaction must
// hold no snapshot.
func nextHold(t *testing.T, db *pgtest.DB, last hold) (next hold) {
	t.Helper()
	const sql = `SELECT min(l.virtualtransaction), string_agg(concat_ws(' ', l.classid, l.objid, l.mode), ', ' ORDER BY l.classid, l.objid)
		FROM pg_stat_activity a JOIN pg_locks l USING (pid)
		WHERE a.datname = current_database() AND a.application_name LIKE '%+pooled' AND l.locktype = 'advisory'
		  AND a.state = 'idle in transaction' AND a.backend_xmin IS NULL AND a.backend_xid IS NULL
		GROUP BY a.pid`
	pgtest.Eventually(t, func() error {
		err := db.Pool.QueryRow(t.Context(), sql).Scan(&next.transaction, &next.locks)
		if err == nil && next.transaction == last.transaction {
			return fmt.Errorf("the owner is still in transaction %v, want a new one: it renews every second", last.transaction)
		}
		return err
	})
	return next
}

// pg_repack and index builds wait for the end of a transaction.
func TestPooledOwnerRenewsItsTransaction(t *testing.T) {
	t.Parallel()
	r := startBusyReplicas(t, defaultGroup)
	// A session that waits for the lock would acquire it if the owner released it even briefly.
	rival := r.db.Connect(t)
	rivalEnded := make(chan error, 1)
	go func() {
		_, err := rival.Exec(t.Context(), "SELECT pg_advisory_lock("+ownerLock+", 0)")
		rivalEnded <- err
	}()
	eventually(t, r.db.Pool, len(r.published), `EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')`)

	before := nextHold(t, r.db, hold{})
	after := nextHold(t, r.db, before)
	if after.locks != before.locks {
		t.Errorf("locks = %s, want %s: a renewal keeps the same locks", after.locks, before.locks)
	}
	if n := strings.Count(after.locks, "Lock"); n != 3 {
		t.Errorf("the owner holds %d locks (%s), want those of the group, the program and the subscriber", n, after.locks)
	}
	r.finish()
	r.checkDelivery(t)
	if len(rivalEnded) > 0 {
		t.Fatalf("the rival has stopped waiting (error: %v), want it blocked: a renewal never frees the lock", <-rivalEnded)
	}
	if log := r.owner.log.String() + r.standby.log.String(); strings.Contains(log, `"warn"`) {
		t.Fatalf("the logs have a warning, want none: a renewal is routine\n%s", log)
	}

	err := errors.Join(r.standby.stop(), r.owner.stop())
	if err != nil {
		t.Fatal(err)
	}
	err = <-rivalEnded
	if err != nil {
		t.Fatal(err)
	}
	waitForCleanSessions(t, r.db, rival.PgConn().PID())
}

// The handler may itself be waiting for the pooler, so the pause must not wait for it.
func TestPooledOwnerLetsThePoolerPause(t *testing.T) {
	t.Parallel()
	r := startBusyReplicas(t, defaultGroup)
	r.pooler.Tell(t, "PAUSE")
	r.owner.waitForLog("is the pooler paused")
	r.finish() // the outcome cannot be written yet
	r.pooler.Tell(t, "RESUME")
	r.checkDelivery(t)
}

// The pooler's next client gets the session, which must not keep the locks that bridge a renewal.
func TestFailedRenewalLeavesNoLock(t *testing.T) { inBothGroups(t, testFailedRenewalLeavesNoLock) }

func testFailedRenewalLeavesNoLock(t *testing.T, group string) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	db := pgtest.Database(t)
	_, asWorker := db.AsWorker(t)
	db.Exec(t, "REVOKE EXECUTE ON FUNCTION pg_advisory_unlock(int, int) FROM PUBLIC")
	_, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: pgbouncer(t, asWorker), Pooled: true, PollInterval: time.Second, Group: orUnnamed(group)}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "test", handler)
	})
	w.waitForLog("permission denied for function pg_advisory_unlock")
	err := w.stop()
	if err != nil {
		t.Fatal(err)
	}
	waitForCleanSessions(t, db, 0)
}

// waitForCleanSessions waits until no session but one has an advisory lock or an owner's name.
func waitForCleanSessions(t *testing.T, db *pgtest.DB, except uint32) {
	t.Helper()
	const sql = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> $1
		AND (application_name LIKE 'outbox/owner%' OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory'))`
	pgtest.Eventually(t, func() error {
		var count int
		err := db.Pool.QueryRow(t.Context(), sql, except).Scan(&count)
		if err == nil && count > 0 {
			return fmt.Errorf("%d sessions have kept a lock or the owner's name, want 0: the pooler's next client gets them", count)
		}
		return err
	})
}
