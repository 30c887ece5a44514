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

// The migration lock lets only one process migrate at a time. It is a transaction-level advisory
// lock, held on a separate connection. That works behind any pooler, because a transaction keeps
// its server session, and the lock ends with the transaction. Older releases take the same key as a
// session-level lock, and the two kinds exclude each other.
//
// An open transaction carries a risk. pg_repack waits for all open transactions, and CREATE INDEX
// CONCURRENTLY waits for those with an older snapshot. The migration may in turn wait for either of
// them, and the server cannot detect that deadlock. Three rules prevent it:
//  1. Each heartbeat moves the lock to a new transaction.
//  2. The transaction is READ COMMITTED, and takes the lock through the simple protocol. The
//     extended protocol would leave a portal open, and with it a snapshot.
//  3. A waiting process polls for the lock, and ends its transaction after each attempt.

const (
	// pollInterval is the time between attempts to take the lock. Jitter adds up to 100%.
	pollInterval = 50 * time.Millisecond
	// holderInterval is how often a waiting process checks which session holds the lock.
	holderInterval = time.Second
	// lockWaitTimeout limits the wait for the lock. It is long, because the holder may be building
	// an index on a large table.
	lockWaitTimeout = 5 * time.Minute
	// heartbeatInterval is how often the lock moves to a new transaction. It is shorter than the
	// idle timeouts of the server and the pooler.
	heartbeatInterval = 250 * time.Millisecond
	// heartbeatTimeout limits one heartbeat. It is shorter than the 30-second idle timeout of
	// [pgsession.Holding].
	heartbeatTimeout = 20 * time.Second
	// unlockTimeout limits the release of the lock.
	unlockTimeout = 5 * time.Second
)

var errLockLost = errors.New("the migration lock was lost, so the migration stopped; migrate again (what was applied stays)")

// withLock calls work while holding the migration lock. It cancels work if the lock is lost.
func withLock(ctx context.Context, config *pgx.ConnConfig, work func(context.Context) error) error {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer unlock(ctx, conn)
	if err := waitForLock(ctx, conn); err != nil {
		return err
	}

	workCtx, stop := context.WithCancelCause(ctx)
	var heartbeat sync.WaitGroup
	defer heartbeat.Wait()
	defer stop(nil)
	heartbeat.Go(func() { stop(keepLock(workCtx, conn)) })

	err = work(workCtx)
	cause := context.Cause(workCtx)
	if err != nil && errors.Is(cause, errLockLost) {
		return cause
	}
	return err
}

// waitForLock leaves conn in a transaction that holds the lock. It issues a warning for each holder
// that it has to wait for.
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
		_ = pause.For(ctx, pollInterval+rand.N(pollInterval)) // The loop condition checks ctx.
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

// lockHolder describes the session that holds the lock, or returns "" if it finds none.
func lockHolder(ctx context.Context, conn *pgx.Conn) string {
	var pid int32
	var details string
	if err := conn.QueryRow(ctx, holderQuery, pgnames.MigrationLock).Scan(&pid, &details); err != nil {
		return "" // The description is optional.
	}
	return fmt.Sprintf("session %d (%s) has the migration lock; if no migration is running, end it: SELECT pg_terminate_backend(%[1]d)", pid, details)
}

// renewLockSQL moves the lock to a new transaction. A session-level lock bridges the commit, so
// that no other process can take over in between. All statements are sent in one message, so the
// session-level lock is released even if this process freezes or dies.
var renewLockSQL = fmt.Sprintf(`SELECT pg_catalog.pg_advisory_lock(%[1]d); %[2]s;
	SELECT pg_catalog.pg_advisory_xact_lock(%[1]d); SELECT pg_catalog.pg_advisory_unlock(%[1]d)`,
	pgnames.MigrationLock, pgsession.NextHolding)

// keepLock sends heartbeats until ctx ends. It returns [errLockLost] if one fails.
func keepLock(ctx context.Context, conn *pgx.Conn) error {
	for pause.For(ctx, heartbeatInterval) == nil {
		// Do not cancel a renewal. That would close the connection, and the server would release
		// the lock only shortly after withLock has returned.
		renewCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), heartbeatTimeout)
		err := conn.PgConn().Exec(renewCtx, renewLockSQL).Close()
		cancel()
		if err != nil {
			// Do not wrap err, or callers would mistake it for an error of the migration itself.
			return fmt.Errorf("%w: %s", errLockLost, err.Error())
		}
	}
	return nil
}

// unlock releases the lock and closes the connection. If the ROLLBACK fails, closing the connection
// still ends the transaction.
func unlock(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockTimeout)
	defer cancel()
	switch conn.PgConn().TxStatus() {
	case 'T': // The transaction is open.
		_ = conn.PgConn().Exec(ctx, "ROLLBACK").Close()
	case 'E': // The transaction has failed. A partial renewal may have left the session-level lock.
		_ = conn.PgConn().Exec(ctx, "ROLLBACK; SELECT pg_catalog.pg_advisory_unlock_all()").Close()
	}
	_ = conn.Close(ctx)
}
