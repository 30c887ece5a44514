package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// lockTimeout is how long to wait for an event that somebody else has locked.
const lockTimeout = 5 * time.Second

// ErrCommitUnknown is wrapped by the error of a transaction that may have been committed or not.
var ErrCommitUnknown = errors.New("the answer to COMMIT was lost: check whether the last batch was done")

// finishTimeout is how long the end of a transaction may take after an interruption.
const finishTimeout = 5 * time.Second

// inTransaction runs do in a transaction.
func inTransaction(ctx context.Context, db DB, fn func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	tx, err := pgsession.Begin(ctx, db, pgsession.Writing)
	if err != nil {
		return err
	}
	finishCtx, cancel := withGracePeriod(ctx, finishTimeout)
	defer cancel()
	defer tx.Rollback(finishCtx) //nolint:errcheck // the first error says more
	if err := cmp.Or(fn(tx, queries(tx)), ctx.Err()); err != nil {
		return err
	}
	err = tx.Commit(finishCtx) // not ctx: an interrupted COMMIT may have worked or not
	if _, refused := errors.AsType[*pgconn.PgError](err); err == nil || refused || errors.Is(err, pgx.ErrTxCommitRollback) || pgconn.SafeToRetry(err) {
		return err
	}
	return fmt.Errorf("%w (%w)", ErrCommitUnknown, err)
}

// maxDeadlockAttempts is how often a change is tried. Workers of schema 15 lock rows in any order.
const maxDeadlockAttempts = 3

const deadlockDetected = "40P01"

// changeDeliveries changes what subscribers lack, in a transaction, and makes the workers look. It calls
// change again after a deadlock.
func changeDeliveries(ctx context.Context, db DB, change func(q *eventsdb.Queries) error) error {
	return changeDeliveriesTx(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error { return change(q) })
}

// changeDeliveriesTx is changeOwed for a change that needs the transaction.
func changeDeliveriesTx(ctx context.Context, db DB, change func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	for attempt := 1; ; attempt++ {
		err := inTransaction(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
			if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
				return err
			}
			if err := setIdleTimeout(ctx, db, q); err != nil {
				return err
			}
			if err := change(tx, q); err != nil {
				return err
			}
			return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
		})
		if attempt == maxDeadlockAttempts || errtext.SQLState(err) != deadlockDetected {
			return err
		}
	}
}

// setIdleTimeout keeps a frozen process from holding rows that workers need, if db is of a service's
// own type whose transactions lack our settings. It leaves a transaction of the caller as it is.
func setIdleTimeout(ctx context.Context, db DB, q *eventsdb.Queries) error {
	_, isCallersTx := db.(pgx.Tx)
	if isCallersTx || pgsession.GetsSettings(db) {
		return nil
	}
	return q.LimitIdling(ctx)
}

// withGracePeriod returns a context that ends some time after ctx.
func withGracePeriod(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return extended, func() {
		stop()
		cancel()
	}
}

// wrapError says what failed, if something did.
func wrapError(err *error, operation string) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", operation, *err)
	}
}

// queries plans each statement for its own parameters, as db/queries/events/admin_events.sql needs.
func queries(conn eventsdb.DBTX) *eventsdb.Queries { return eventsdb.New(pgsession.Statements(conn)) }
