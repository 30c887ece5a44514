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

// lockPatience is how long to wait for an event that somebody else has locked.
const lockPatience = 5 * time.Second

// ErrCommitUnknown is wrapped by the error of a transaction that may have been committed or not.
var ErrCommitUnknown = errors.New("the answer to COMMIT was lost: check whether the last batch was done")

// closing is how long the end of a transaction may take after an interruption.
const closing = 5 * time.Second

// within runs do in a transaction.
func within(ctx context.Context, db DB, do func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	tx, err := pgsession.Begin(ctx, db, pgsession.Writing)
	if err != nil {
		return err
	}
	ending, cancel := outliving(ctx, closing)
	defer cancel()
	defer tx.Rollback(ending) //nolint:errcheck // the first error says more
	if err := cmp.Or(do(tx, queries(tx)), ctx.Err()); err != nil {
		return err
	}
	err = tx.Commit(ending) // not ctx: an interrupted COMMIT may have worked or not
	if _, refused := errors.AsType[*pgconn.PgError](err); err == nil || refused || errors.Is(err, pgx.ErrTxCommitRollback) || pgconn.SafeToRetry(err) {
		return err
	}
	return fmt.Errorf("%w (%w)", ErrCommitUnknown, err)
}

// deadlockTries is how often a change is tried. Workers of schema 15 lock rows in any order.
const deadlockTries = 3

const deadlockDetected = "40P01"

// changeOwed changes what subscribers lack, in a transaction, and makes the workers look. It calls
// change again after a deadlock.
func changeOwed(ctx context.Context, db DB, change func(q *eventsdb.Queries) error) error {
	return changeOwedIn(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error { return change(q) })
}

// changeOwedIn is changeOwed for a change that needs the transaction.
func changeOwedIn(ctx context.Context, db DB, change func(tx pgx.Tx, q *eventsdb.Queries) error) error {
	for try := 1; ; try++ {
		err := within(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
			if err := q.TuneOperation(ctx, lockPatience.Milliseconds()); err != nil {
				return err
			}
			if err := limitIdling(ctx, db, q); err != nil {
				return err
			}
			if err := change(tx, q); err != nil {
				return err
			}
			return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
		})
		if try == deadlockTries || errtext.SQLState(err) != deadlockDetected {
			return err
		}
	}
}

// limitIdling keeps a frozen process from holding rows that workers need, if db is of a service's
// own type whose transactions lack our settings. It leaves a transaction of the caller as it is.
func limitIdling(ctx context.Context, db DB, q *eventsdb.Queries) error {
	_, callers := db.(pgx.Tx)
	if callers || pgsession.GetsSettings(db) {
		return nil
	}
	return q.LimitIdling(ctx)
}

// outliving returns a context that ends some time after ctx.
func outliving(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(by, cancel) })
	return later, func() {
		stop()
		cancel()
	}
}

// wrap says what failed, if something did.
func wrap(err *error, what string) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", what, *err)
	}
}

// queries plans each statement for its own parameters, as db/queries/events/admin_events.sql needs.
func queries(conn eventsdb.DBTX) *eventsdb.Queries { return eventsdb.New(pgsession.Statements(conn)) }
