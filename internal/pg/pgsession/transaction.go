package pgsession

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// Beginner is a pool, a connection or a transaction.
type Beginner interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// txBeginner is a pool or a connection. A transaction has no BeginTx.
type txBeginner interface {
	BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
}

// GetsSettings reports whether [Begin] applies the settings of a [Kind] on db. If not, db may be
// the caller's own transaction.
func GetsSettings(db Beginner) bool {
	_, hasBeginTx := db.(txBeginner)
	return hasBeginTx
}

// Kind is a kind of transaction, represented by the SQL that begins it.
type Kind string

// The kinds of transactions. All except Handler apply [requiredSettings] and an idle timeout, which
// defaults to [idleTimeout].
var (
	// Writing uses READ COMMITTED, so that a statement sees the changes that were committed while
	// the previous statement waited for a lock.
	Writing = kind("READ COMMITTED")
	// ReadWrite is like Writing, but overrides a session's read-only default.
	ReadWrite = kind("READ COMMITTED READ WRITE")
	// Reading is like Writing, but read-only.
	Reading = kind("READ COMMITTED READ ONLY")
	// Snapshot is like Reading, but all statements see the same snapshot.
	Snapshot = kind("REPEATABLE READ READ ONLY")
	// AsLogin is like Writing, but runs as the login role. After SET ROLE, a session can neither
	// inspect nor terminate the other sessions of its login role.
	AsLogin = Writing + "; SET LOCAL ROLE NONE"
	// Marking writes the outcomes of deliveries. It waits only briefly for a locked event.
	Marking = Writing + "; SET LOCAL lock_timeout = '1s'"
	// MarkingWithHook is like Marking, but a service's hook runs in the transaction. The hook may
	// wait for other systems, so the idle timeout is as long as the timeout of the whole write.
	MarkingWithHook = Marking + "; SET LOCAL idle_in_transaction_session_timeout = '30s'"
	// Registering is for changes to the roster (the registered groups and subscribers). Other
	// workers need the roster's lock to start, so the idle timeout is short in case this worker
	// freezes.
	Registering = Writing + "; SET LOCAL lock_timeout = '10s'; SET LOCAL idle_in_transaction_session_timeout = '5s'"
	// Single wraps one statement. Its short idle timeout releases the statement's locks if the
	// process freezes before the COMMIT.
	Single = Writing + "; SET LOCAL idle_in_transaction_session_timeout = '5s'"
	// Handler is for a service's own statements, which keep the service's settings.
	Handler = Kind("BEGIN ISOLATION LEVEL READ COMMITTED")
)

// ErrEventLocked means that a [Marking] transaction skipped events that another transaction has
// locked.
var ErrEventLocked = errors.New("locked by another session")

func kind(mode string) Kind {
	return Kind("BEGIN ISOLATION LEVEL " + mode + "; SET LOCAL statement_timeout = 0; " + transactionSettings + "; " + setIdleTimeout)
}

// Begin starts a transaction of kind k, in one round trip on a pgx pool or connection. Inside the
// caller's transaction it creates a savepoint, and leaves the caller's settings unchanged.
func Begin(ctx context.Context, on Beginner, k Kind) (pgx.Tx, error) {
	if pgusable.IsNil(on) {
		return nil, pgusable.ErrNil
	}
	timeout.Progress(ctx)
	outermost, hasBeginTx := on.(txBeginner)
	if hasBeginTx && (k == Snapshot || !IsCustomType(on)) {
		return outermost.BeginTx(ctx, pgx.TxOptions{BeginQuery: string(k)})
	}
	tx, err := on.Begin(ctx)
	if err != nil || !hasBeginTx {
		return tx, err
	}
	if _, err := tx.Exec(ctx, strings.Replace(string(k), "BEGIN", "SET TRANSACTION", 1)); err != nil {
		return nil, errors.Join(err, tx.Rollback(ctx))
	}
	return tx, nil
}

// IsCustomType reports whether on is a service's own wrapper rather than a pgx pool or connection.
// A wrapper's Begin method may do extra work, such as selecting a tenant.
func IsCustomType(on Beginner) bool {
	switch on.(type) {
	case *pgx.Conn, *pgxpool.Conn, *pgxpool.Pool, *sparedPool:
		return false
	}
	return true
}

// Within runs do in a transaction started by [Begin], and commits if do returns nil. If on is a
// pool and the session turns out to be read-only, Within calls [Renew].
func Within(ctx context.Context, on Beginner, k Kind, do func(pgx.Tx) error) error {
	err := transact(ctx, on, k, do)
	if pool, ok := on.(Pool); ok && !IsCustomType(on) {
		renewIfReadOnly(ctx, pool, err)
	}
	return err
}

func transact(ctx context.Context, on Beginner, k Kind, do func(pgx.Tx) error) error {
	tx, err := Begin(ctx, on, k)
	if err != nil {
		return err
	}
	// pgx.BeginFunc is not used, because it would return a rollback error instead of the cause.
	defer func() { _ = tx.Rollback(ctx) }()
	if err := do(tx); err != nil {
		return err
	}
	timeout.Progress(ctx)
	return tx.Commit(ctx)
}

// Statements wraps a pool or connection so that each statement runs with the required settings. A
// statement gets its own transaction only if the session's settings differ. Inside a transaction,
// the settings are left unchanged.
//
// Statements go through [FreshPlans], so they work in every pgx query mode and behind any
// pooler; [KeepPlans] makes exceptions. If a pool's session turns out to be read-only, the wrapper
// calls [Renew]. On a connection, the steps of [batch.Do] share their round trips.
func Statements(on eventsdb.DBTX) eventsdb.DBTX {
	if pgusable.IsNil(on) {
		return NilPool
	}
	switch on := on.(type) {
	case *pgx.Conn:
		return QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
			if batch.InStep(ctx) {
				return queryBatched(ctx, on, frameFor(on), sql, args)
			}
			return queryWithSettings(ctx, on, sql, args)
		})
	case *pgxpool.Pool:
		return poolStatements(on)
	case *sparedPool:
		return on.DBTX
	default:
		return FreshPlans(on)
	}
}

// poolStatements runs each statement on a connection of pool.
//
// A statement that has timed out outside a transaction can remain on the server, if a pooler loses
// its cancel request. Each repetition would add a session for as long as a table is locked. So the
// repetitions get a transaction, which has the [ClientCheck], until one succeeds.
func poolStatements(pool Pool) eventsdb.DBTX {
	var timedOut sync.Map // of SQL
	return QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		timeout.Progress(ctx)
		conn, err := Acquire(ctx, pool)
		if err != nil {
			return nil, err
		}
		run := queryWithSettings
		_, repeats := timedOut.Load(sql)
		if repeats && Affinity(conn.Conn()) != nil {
			run = queryInTransaction
		}
		rows, err := run(ctx, conn.Conn(), sql, args)
		return withCleanup(rows, err, func(err error) error {
			if errors.Is(err, context.DeadlineExceeded) {
				timedOut.Store(sql, true)
			} else if repeats && err == nil {
				timedOut.Delete(sql)
			}
			conn.Release()
			renewIfReadOnly(ctx, pool, err)
			return err
		})
	})
}

func queryWithSettings(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	needsTx, err := needsTransaction(ctx, conn)
	if err != nil {
		return nil, err
	}
	if !needsTx {
		return queryPreparingLate(ctx, conn, sql, args)
	}
	return queryInTransaction(ctx, conn, sql, args)
}

func queryInTransaction(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	tx, err := Begin(ctx, conn, Single)
	if err != nil {
		return nil, err
	}
	rows, err := queryPreparingLate(ctx, conn, sql, args)
	return withCleanup(rows, err, func(err error) error {
		if err != nil {
			return cmp.Or(err, tx.Rollback(ctx))
		}
		return tx.Commit(ctx)
	})
}

// settingsCheck caches the result of needsTransaction in a connection's CustomData.
type settingsCheck struct {
	needsTx   bool
	expiresAt time.Time
}

const (
	settingsCheckKey = "outbox/settings"
	// settingsCheckTTL is how long the result is cached. It must expire, because a pooler replaces
	// its sessions, and new ones can have different defaults.
	settingsCheckTTL = time.Minute
)

// needsTransaction reports whether the next statement must be wrapped in a transaction, because the
// connection is not in one and does not have the required settings. A connection without a
// description cache needs a transaction too: its statements take two round trips, and a pooler
// could switch sessions between them.
func needsTransaction(ctx context.Context, client *pgx.Conn) (bool, error) {
	conn := client.PgConn()
	if sessionOf(conn).affinityErr == nil || conn.TxStatus() != 'I' {
		return false, nil
	}
	c, _ := conn.CustomData()[settingsCheckKey].(settingsCheck)
	if now := time.Now(); now.After(c.expiresAt) {
		timeout.Progress(ctx)
		result := conn.ExecParams(ctx, statementSettings, nil, nil, nil, nil).Read()
		if result.Err != nil {
			return false, fmt.Errorf("read the session's settings: %w", result.Err)
		}
		c = settingsCheck{
			needsTx:   len(result.Rows) > 0 || client.Config().DescriptionCacheCapacity <= 0,
			expiresAt: now.Add(settingsCheckTTL),
		}
		conn.CustomData()[settingsCheckKey] = c
	}
	return c.needsTx, nil
}
