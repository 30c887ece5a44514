package pgsession

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

var (
	// Holding is a transaction that stays open to hold an advisory lock behind a pooler. Its idle
	// timeout releases the lock if the process freezes.
	Holding = Writing + "; SET LOCAL idle_in_transaction_session_timeout = '30s'"
	// Owning is like Holding, but keeps the shorter [idleTimeout]. It holds the locks of a pooled
	// worker, which connects only through a transaction pooler.
	Owning = Writing
)

// NextHolding is the SQL that commits a [Holding] transaction and begins the next one, without
// giving the session back to a pooler.
var NextHolding = strings.Replace(string(Holding), "BEGIN ISOLATION LEVEL READ COMMITTED", "COMMIT AND CHAIN", 1)

// QueueNextOwning queues the statements that commit an [Owning] transaction and begin the next one.
// The session stays inside a transaction even if a statement fails, so a pooler cannot give it to
// another client.
func QueueNextOwning(batch *pgx.Batch) {
	batch.Queue("COMMIT AND CHAIN")
	batch.Queue("SET LOCAL statement_timeout = 0")
	batch.Queue(transactionSettings)
	batch.Queue(setIdleTimeout)
}

// ErrSmallPool means that a pooled worker's open transaction occupies the pooler's last session.
var ErrSmallPool = errors.New("the pooler has no second session free: each group with Pooled (--pooled) keeps one, and needs more to work; enlarge the pooler's pool")

var errOtherServer = errors.New("the pooler has sent a statement to another server than the one with the worker's lock")

const pooledKey = "outbox/pooled"

// ConnectPooled opens a connection for a pooled worker. The only state that the connection leaves
// in a transaction pooler's sessions is its application_name. That name therefore differs from the
// one that identifies an owner, the worker that holds its group's lock.
func ConnectPooled(ctx context.Context, base *pgx.ConnConfig) (*pgx.Conn, error) {
	cfg := Config(base, "pooled")
	cfg.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	cfg.DescriptionCacheCapacity = max(cfg.DescriptionCacheCapacity, 128)
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err == nil {
		PinToServer(conn, pgtype.Timestamptz{})
	}
	return conn, err
}

// IsPooled reports whether conn comes from [ConnectPooled].
func IsPooled(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[pooledKey] != nil }

// PinToServer makes the statements of a pooled connection fail on any server whose start time
// differs from started. A NULL value allows every server.
func PinToServer(conn *pgx.Conn, started pgtype.Timestamptz) {
	conn.PgConn().CustomData()[pooledKey] = started
}

// OwnerStatements wraps conn to run an owner's statements. For an ordinary connection it returns
// [Pinned]. On a pooled connection, each statement gets its own transaction with the owner's
// settings. The whole transaction is sent as one batch, so a frozen worker cannot leave it open.
func OwnerStatements(conn *pgx.Conn) eventsdb.DBTX {
	if !IsPooled(conn) {
		return Pinned(conn)
	}
	return QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		var batch pgx.Batch
		batch.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
		batch.Queue(transactionSettings)
		batch.Queue(eventsdb.TunePooled, conn.PgConn().CustomData()[pooledKey])
		setupStatements := batch.Len()
		batch.Queue(sql, args...)
		batch.Queue("COMMIT")

		timeout.Progress(ctx)
		results := conn.SendBatch(ctx, &batch)
		cleanup := func(err error) error {
			err = cmp.Or(err, results.Close())
			if !conn.IsClosed() && conn.PgConn().TxStatus() != 'I' {
				err = cmp.Or(err, conn.PgConn().Exec(ctx, "ROLLBACK").Close())
			}
			return err
		}
		for range setupStatements {
			_, err := results.Exec()
			// TunePooled signals the wrong server by dividing by zero.
			if errtext.SQLState(err) == errtext.DivisionByZero {
				return nil, cleanup(errOtherServer)
			}
			if err != nil {
				return nil, cleanup(err)
			}
		}
		rows, err := results.Query()
		return withCleanup(rows, err, cleanup)
	})
}

// poolerCapacityTimeout is how long a pooler may take to provide a second session.
const poolerCapacityTimeout = 5 * time.Second

// CheckPoolerCapacity returns [ErrSmallPool] if the pooler has no session for conn. Call it while
// the worker's other connection occupies a session.
func CheckPoolerCapacity(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, poolerCapacityTimeout)
	defer cancel()
	_, err := backendPID(ctx, conn.PgConn())
	if errors.Is(err, ErrNoSession) {
		return ErrSmallPool
	}
	return err
}
