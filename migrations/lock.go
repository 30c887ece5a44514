package migrations

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// The migration lock is an advisory lock of an open transaction, on a connection of its own. A
// transaction keeps its server session behind any pooler, and its lock ends with it. Older releases
// take the same key as a session lock, and the two kinds exclude each other.
//
// pg_repack waits for every open transaction, and CREATE INDEX CONCURRENTLY for every one that it
// sees with an older snapshot. Either can hold up the work in turn, and the server cannot see that
// deadlock. So:
//  1. Each heartbeat moves the lock to a new transaction.
//  2. That is READ COMMITTED, and takes the lock by the simple protocol. The extended protocol
//     would leave a portal open, with its snapshot.
//  3. A process that waits for the lock polls, and ends its transaction after each try.

const (
	// pollInterval is the time between two tries to take the lock. A jitter can double it.
	pollInterval = 50 * time.Millisecond
	// holderInterval is how often a waiting process asks who has the lock.
	holderInterval = time.Second
	// lockWaitTimeout limits the wait. The other process may be building an index on a large table.
	lockWaitTimeout = 5 * time.Minute
	// heartbeatInterval is how long each transaction of the lock lasts. It is within the idle
	// timeouts of the server and the pooler.
	heartbeatInterval = 250 * time.Millisecond
	// heartbeatTimeout is shorter than the 30 seconds after which the server ends the transaction
	// of a frozen process: see [pgsession.Holding].
	heartbeatTimeout = 20 * time.Second
	// unlockTimeout limits giving the lock back.
	unlockTimeout = 5 * time.Second
)

var errLockLost = errors.New("the migration lock was lost, so the migration stopped; migrate again (what was applied stays)")

// withLock calls work while it has the migration lock. It cancels work if the lock is lost.
func withLock(ctx context.Context, config *pgx.ConnConfig, work func(context.Context) error) error {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer unlock(ctx, conn)
	if err := waitForLock(ctx, conn); err != nil {
		return err
	}

	working, stop := context.WithCancelCause(ctx)
	var heartbeat sync.WaitGroup
	defer heartbeat.Wait()
	defer stop(nil)
	heartbeat.Go(func() { stop(keepLock(working, conn)) })

	err = work(working)
	cause := context.Cause(working)
	if err != nil && errors.Is(cause, errLockLost) {
		return cause
	}
	return err
}

// waitForLock leaves conn in a transaction that has the lock. It warns of each session that it has
// to wait for.
func waitForLock(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, lockWaitTimeout, errors.New("it took longer than "+lockWaitTimeout.String()))
	defer cancel()
	var holder string
	var askedAt time.Time
	for ctx.Err() == nil {
		locked, err := tryLock(ctx, conn)
		if locked {
			return nil
		}
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("take the migration lock: %w", err)
		}
		if time.Since(askedAt) >= holderInterval {
			askedAt = time.Now()
			current := lockHolder(ctx, conn)
			if current != "" && current != holder {
				holder = current
				warn(ctx, "waiting for another process that migrates: "+holder)
			}
		}
		_ = pause.For(ctx, pollInterval+rand.N(pollInterval)) // the loop ends with ctx
	}
	if holder == "" {
		return fmt.Errorf("wait for another process that migrates: %w", context.Cause(ctx))
	}
	return fmt.Errorf("wait for another process that migrates: %w: %s", context.Cause(ctx), holder)
}

// tryLock begins a transaction, and leaves it open if it gets the lock.
func tryLock(ctx context.Context, conn *pgx.Conn) (bool, error) {
	query := fmt.Sprintf("%s; SELECT pg_catalog.pg_try_advisory_xact_lock(%d)", pgsession.Holding, pgnames.MigrationLock)
	results, err := conn.PgConn().Exec(ctx, query).ReadAll()
	if err != nil {
		return false, err
	}
	answer := results[len(results)-1].Rows[0][0]
	if string(answer) == "t" {
		return true, nil
	}
	return false, conn.PgConn().Exec(ctx, "ROLLBACK").Close()
}

// holderQuery finds the session with the lock. pg_locks shows a bigint key in two halves. The
// client's address is NULL for a Unix socket, and for a role that may not see it.
const holderQuery = `SELECT l.pid, concat_ws(', ', 'user ' || a.usename, 'application ' || NULLIF(a.application_name, ''), 'from ' || host(a.client_addr))
	FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
	WHERE l.locktype = 'advisory' AND l.granted AND a.datname = current_database()
	  AND l.objsubid = 1 AND ((l.classid::bigint << 32) | l.objid::bigint) = $1`

// lockHolder returns a clause that names the session with the lock, or "" if it finds none.
func lockHolder(ctx context.Context, conn *pgx.Conn) string {
	var pid int32
	var details string
	if err := conn.QueryRow(ctx, holderQuery, pgnames.MigrationLock).Scan(&pid, &details); err != nil {
		return "" // the wait goes on without a name
	}
	return fmt.Sprintf("session %d (%s) has the migration lock; if no migration is running, end it: SELECT pg_terminate_backend(%[1]d)", pid, details)
}

// renewal moves the lock to a new transaction. A lock of the session bridges the commit, so no
// other process can get in between. It is one message, so the session does not keep that lock if
// the process freezes or dies.
var renewal = fmt.Sprintf(`SELECT pg_catalog.pg_advisory_lock(%[1]d); %[2]s;
	SELECT pg_catalog.pg_advisory_xact_lock(%[1]d); SELECT pg_catalog.pg_advisory_unlock(%[1]d)`,
	pgnames.MigrationLock, pgsession.NextHolding)

// keepLock sends heartbeats until ctx ends. It returns [errLockLost] if one fails.
func keepLock(ctx context.Context, conn *pgx.Conn) error {
	for pause.For(ctx, heartbeatInterval) == nil {
		// A cancelled renewal would close the connection, and the lock would outlive the call by a
		// moment.
		renewing, cancel := context.WithTimeout(context.WithoutCancel(ctx), heartbeatTimeout)
		err := conn.PgConn().Exec(renewing, renewal).Close()
		cancel()
		if err != nil {
			return fmt.Errorf("%w: %s", errLockLost, err.Error()) // not wrapped: it must not pass for an error of the work
		}
	}
	return nil
}

// unlock ends the transaction, and closes the connection. If the ROLLBACK fails, the server or the
// pooler ends the transaction with the connection.
func unlock(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockTimeout)
	defer cancel()
	switch conn.PgConn().TxStatus() {
	case 'T':
		_ = conn.PgConn().Exec(ctx, "ROLLBACK").Close()
	case 'E': // a renewal may have failed halfway, and left the lock of the session
		_ = conn.PgConn().Exec(ctx, "ROLLBACK; SELECT pg_catalog.pg_advisory_unlock_all()").Close()
	}
	_ = conn.Close(ctx)
}
