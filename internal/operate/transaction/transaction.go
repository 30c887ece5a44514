// Package transaction runs the transactions of operators, on a pool, on a connection or inside the
// caller's transaction.
package transaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/delta"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// DB is a pool, a connection or the caller's transaction.
type DB interface {
	eventsdb.DBTX
	pgsession.Beginner
}

// ErrCommitUnknown means that the transaction may or may not have been committed.
var ErrCommitUnknown = errors.New("the response to COMMIT was lost: check whether the last batch was committed")

// lockTimeout is how long an action waits for a lock that another session holds.
const lockTimeout = 5 * time.Second

// finishTimeout is how long COMMIT or ROLLBACK may take after the caller's context is cancelled.
const finishTimeout = 5 * time.Second

// Write runs fn in a read-write transaction, and commits if fn succeeds. It returns
// [ErrCommitUnknown] if the outcome of the COMMIT is unknown.
func Write(ctx context.Context, db DB, fn func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	tx, err := pgsession.Begin(ctx, db, pgsession.Writing)
	if err != nil {
		return err
	}
	finishCtx, cancel := withGracePeriod(ctx, finishTimeout)
	defer cancel()
	defer tx.Rollback(finishCtx) //nolint:errcheck // the original error is the useful one

	if err := fn(tx, Queries(tx)); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	// Cancelling ctx must not interrupt the COMMIT, because that would leave its outcome unknown.
	err = tx.Commit(finishCtx)
	if errtext.MayHaveCommitted(err) {
		return fmt.Errorf("%w (%w)", ErrCommitUnknown, err)
	}
	return err
}

// WithLockTimeout is like [Write], but each statement waits at most lockTimeout for a lock.
func WithLockTimeout(ctx context.Context, db DB, fn func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	return Write(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
			return err
		}
		return fn(tx, q)
	})
}

// maxDeadlockAttempts is how many times a change is tried if it deadlocks.
const maxDeadlockAttempts = 3

// ChangeDeliveries runs change in a transaction, and notifies the workers so that they pick up the
// changed deliveries at once. After a deadlock it calls change again, in a new transaction.
func ChangeDeliveries(ctx context.Context, db DB, change func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	for attempt := 1; ; attempt++ {
		err := WithLockTimeout(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
			if err := SetIdleTimeout(ctx, db, q); err != nil {
				return err
			}
			if err := change(tx, q); err != nil {
				return err
			}
			return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
		})
		if attempt == maxDeadlockAttempts || errtext.SQLState(err) != errtext.DeadlockDetected {
			return err
		}
	}
}

// SetIdleTimeout makes the server terminate the transaction if this process freezes, so that its
// row locks cannot block workers forever.
//
// Only a custom implementation of [DB] needs this. On a pgx pool or connection, pgsession.Begin has
// already set the timeout, and a caller's transaction keeps its own settings.
func SetIdleTimeout(ctx context.Context, db DB, q *eventsdb.Queries) error {
	_, isCallersTx := db.(pgx.Tx)
	if isCallersTx || pgsession.GetsSettings(db) {
		return nil
	}
	return q.LimitIdling(ctx)
}

// withGracePeriod returns a context that stays alive for grace after ctx is done.
func withGracePeriod(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return extended, func() {
		stop()
		cancel()
	}
}

// Queries returns the generated queries on conn, set up so that PostgreSQL plans each statement for
// its actual parameters. With a generic plan, the optional filters in
// db/queries/events/admin_events.sql could not use an index.
func Queries(conn eventsdb.DBTX) *eventsdb.Queries {
	return eventsdb.New(delta.Statements(pgsession.Statements(conn)))
}

// Read runs fn in a transaction for reading. On a pgx pool or connection, all statements
// share one snapshot, so an event that changes meanwhile is seen in only one state.
//
// The transaction always ends with a rollback. If db is the caller's transaction, that restores its
// planner settings.
func Read(ctx context.Context, db DB, fn func(*eventsdb.Queries) error) error {
	finishCtx, cancel := withGracePeriod(ctx, finishTimeout)
	defer cancel()
	if isPlain(db) {
		return readPlain(ctx, finishCtx, db, fn)
	}

	// A custom DB gets no snapshot, because requesting one would bypass its Begin method.
	tx, err := pgsession.Begin(ctx, db, pgsession.Reading)
	if err != nil {
		return err
	}
	err = fn(Queries(tx))
	return cmp.Or(err, tx.Rollback(finishCtx))
}

// isPlain reports whether db is a usable pool or connection of pgx.
func isPlain(db DB) bool {
	switch db.(type) {
	case *pgx.Conn, *pgxpool.Conn, *pgxpool.Pool:
		return !pgusable.IsNil(db)
	}
	return false
}

// readPlain is [Read] for a pool or connection. The steps of [batch.Do] share their round trips.
func readPlain(ctx, finishCtx context.Context, db DB, fn func(*eventsdb.Queries) error) error {
	switch db := db.(type) {
	case *pgxpool.Pool:
		timeout.Progress(ctx)
		return db.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return readPlain(ctx, finishCtx, conn.Conn(), fn) })
	case *pgxpool.Conn:
		return readPlain(ctx, finishCtx, db.Conn(), fn)
	}
	conn := db.(*pgx.Conn)
	err := fn(eventsdb.New(delta.Statements(pgsession.LazySnapshot(conn))))
	if conn.PgConn().TxStatus() == 'I' {
		return err
	}
	_, rollbackErr := conn.Exec(finishCtx, "rollback")
	return cmp.Or(err, rollbackErr)
}

// Snapshot runs fn in a transaction whose statements share one snapshot. If db is the caller's
// transaction, the caller's isolation level applies instead.
func Snapshot(ctx context.Context, db DB, fn func(*eventsdb.Queries) error) error {
	if isPlain(db) {
		return Read(ctx, db, fn)
	}
	return pgsession.Within(ctx, db, pgsession.Snapshot, func(tx pgx.Tx) error { return fn(Queries(tx)) })
}

// ReadUnlessLocked runs read in a snapshot with a lock timeout, so that a status check does not
// hang on a locked table. After a timeout it looks for a lasting lock that blocks reads, and
// returns that as an *incident.Incident. If there is none, it tries again.
//
// If db is the caller's transaction, the caller's lock timeout applies, and read runs only once.
func ReadUnlessLocked(ctx context.Context, db DB, read func(context.Context, *eventsdb.Queries) error) error {
	ownsTx := pgsession.GetsSettings(db)
	for {
		err := Snapshot(ctx, db, func(q *eventsdb.Queries) error {
			if !ownsTx {
				return read(ctx, q)
			}
			return batch.Do(ctx,
				func(ctx context.Context) error { return q.LimitLockWaits(ctx, incident.LockedAfter.Milliseconds()) },
				func(ctx context.Context) error { return read(ctx, q) },
			)
		})
		if !ownsTx || errtext.SQLState(err) != errtext.LockNotAvailable {
			return err
		}

		lock, err := incident.FindLock(ctx, Queries(db), incident.Workers{})
		if err != nil {
			return err
		}
		if lock != nil && lock.BlocksReads {
			return lock
		}
	}
}
