package pgsession

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db"
	"github.com/outbox/outbox/db/eventsdb"
)

// Beginner is a pool, a connection or a transaction.
type Beginner interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// txBeginner is a pool or a connection. A transaction has no BeginTx.
type txBeginner interface {
	BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
}

// GetsSettings reports whether [Begin] gives a transaction on db the settings of its [Kind]. If
// not, db may be a transaction of the caller.
func GetsSettings(db Beginner) bool {
	_, begins := db.(txBeginner)
	return begins
}

// Kind is a kind of transaction, as the SQL that begins it.
type Kind string

// The kinds of transactions. All but Handler have our settings, and a limit on idling: [idleLimit],
// unless they set another.
var (
	// Writing lets each statement see what was committed while the one before waited for a lock.
	Writing = kind("READ COMMITTED")
	// ReadWrite is Writing, also in a session whose default is read-only.
	ReadWrite = kind("READ COMMITTED READ WRITE")
	// Reading is Writing without the right to write.
	Reading = kind("READ COMMITTED READ ONLY")
	// Snapshot is Reading that sees one state of the database.
	Snapshot = kind("REPEATABLE READ READ ONLY")
	// AsLogin is Writing as the role that has logged in. After SET ROLE, a session does not see
	// what the other sessions of its login do, and may not end them.
	AsLogin = Writing + "; SET LOCAL ROLE NONE"
	// Marking is Writing for outcomes. It waits only briefly for an event that somebody has locked.
	Marking = Writing + "; SET LOCAL lock_timeout = '1s'"
	// MarkingWithHook is Marking that a service's hook joins. The hook may wait for other systems,
	// for as long as a write of outcomes may take.
	MarkingWithHook = Marking + "; SET LOCAL idle_in_transaction_session_timeout = '30s'"
	// Registering is Writing under the roster's lock, which other workers need to start. The server
	// ends it soon if the worker freezes.
	Registering = Writing + "; SET LOCAL lock_timeout = '10s'; SET LOCAL idle_in_transaction_session_timeout = '5s'"
	// Single is Writing around one statement. A process that freezes before its COMMIT must not keep
	// the statement's locks.
	Single = Writing + "; SET LOCAL idle_in_transaction_session_timeout = '5s'"
	// Handler is for the statements of a service, which keep the service's settings.
	Handler = Kind("BEGIN ISOLATION LEVEL READ COMMITTED")
)

// ErrEventLocked says that a [Marking] transaction has left out events that another one has locked.
var ErrEventLocked = errors.New("locked by another session")

func kind(mode string) Kind {
	return Kind("BEGIN ISOLATION LEVEL " + mode + "; SET LOCAL statement_timeout = 0; " + transactionSettings + "; " + limitIdling)
}

// Begin begins a transaction, in one round trip. Within a transaction of the caller it makes a
// savepoint, and leaves the caller's settings as they are.
func Begin(ctx context.Context, on Beginner, k Kind) (pgx.Tx, error) {
	outermost, begins := on.(txBeginner)
	if begins && (k == Snapshot || !wrapper(on)) {
		return outermost.BeginTx(ctx, pgx.TxOptions{BeginQuery: string(k)})
	}
	tx, err := on.Begin(ctx)
	if err != nil || !begins && k != Handler {
		return tx, err
	}
	if _, err := tx.Exec(ctx, strings.Replace(string(k), "BEGIN", "SET TRANSACTION", 1)); err != nil {
		return nil, errors.Join(err, tx.Rollback(ctx))
	}
	return tx, nil
}

// wrapper reports whether on is of a service's own type. Its Begin may do more, such as choosing a
// tenant.
func wrapper(on Beginner) bool {
	switch on.(type) {
	case *pgx.Conn, *pgxpool.Conn, *pgxpool.Pool:
		return false
	}
	return true
}

// Within runs do in a transaction of [Begin], and commits it if do returns nil. If a read-only
// server refuses a transaction of a pool, it calls [Renew].
func Within(ctx context.Context, on Beginner, k Kind, do func(pgx.Tx) error) error {
	err := transact(ctx, on, k, do)
	if pool, ok := on.(*pgxpool.Pool); ok {
		renewIfReadOnly(ctx, pool, err)
	}
	return err
}

func transact(ctx context.Context, on Beginner, k Kind, do func(pgx.Tx) error) error {
	tx, err := Begin(ctx, on, k)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // pgx.BeginFunc would return this error instead of the cause
	if err := do(tx); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// Statements runs single statements with our settings, on a pool or a connection. A statement gets
// a transaction of [Begin] only if its session has other settings. In a transaction, statements run
// as they are. All go through [db.FreshPlans], so they work in each of pgx's modes and behind any
// pooler. If a read-only server refuses a statement of a pool, they call [Renew].
func Statements(on eventsdb.DBTX) eventsdb.DBTX {
	switch on := on.(type) {
	case *pgx.Conn:
		return framed(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) { return query(ctx, on, sql, args) })
	case *pgxpool.Pool:
		return framed(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
			conn, err := on.Acquire(ctx)
			if err != nil {
				return nil, err
			}
			rows, err := query(ctx, conn.Conn(), sql, args)
			return endWith(rows, err, func(err error) error {
				conn.Release()
				renewIfReadOnly(ctx, on, err)
				return err
			})
		})
	default:
		return db.FreshPlans(on)
	}
}

func query(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	differs, err := needsTransaction(ctx, conn)
	if err != nil {
		return nil, err
	}
	if !differs {
		return db.FreshPlans(conn).Query(ctx, sql, args...)
	}
	tx, err := Begin(ctx, conn, Single)
	if err != nil {
		return nil, err
	}
	rows, err := db.FreshPlans(tx).Query(ctx, sql, args...)
	return endWith(rows, err, func(err error) error {
		if err != nil {
			return cmp.Or(err, tx.Rollback(ctx))
		}
		return tx.Commit(ctx)
	})
}

// comparison is what a connection remembers of its settings.
type comparison struct {
	differs bool
	until   time.Time
}

const (
	comparisonKey = "outbox/settings"
	// comparisonLife is how long it holds: a pooler's sessions come and go, and get new defaults.
	comparisonLife = time.Minute
)

// needsTransaction reports whether a connection is outside of a transaction, and lacks our
// settings. One without a cache of descriptions needs a transaction too: a statement then takes two
// round trips, between which a pooler could change the session.
func needsTransaction(ctx context.Context, client *pgx.Conn) (bool, error) {
	conn := client.PgConn()
	if sessionOf(conn).doubt == nil || conn.TxStatus() != 'I' {
		return false, nil
	}
	c, _ := conn.CustomData()[comparisonKey].(comparison)
	if now := time.Now(); now.After(c.until) {
		result := conn.ExecParams(ctx, transactionSettings, nil, nil, nil, nil).Read()
		if result.Err != nil {
			return false, fmt.Errorf("look at the session's settings: %w", result.Err)
		}
		c = comparison{differs: len(result.Rows) > 0 || client.Config().DescriptionCacheCapacity <= 0, until: now.Add(comparisonLife)}
		conn.CustomData()[comparisonKey] = c
	}
	return c.differs, nil
}
