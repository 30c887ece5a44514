package pgsession

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
)

var (
	// Holding is a transaction that keeps an advisory lock behind a pooler. The server ends it if
	// the process freezes.
	Holding = Writing + "; SET LOCAL idle_in_transaction_session_timeout = '30s'"
	// Owning is Holding for the locks of a pooled worker, with the shorter [idleLimit].
	Owning = Writing
)

// NextHolding is the SQL that commits a [Holding] transaction and begins the next one, without
// giving the session back to a pooler.
var NextHolding = strings.Replace(string(Holding), "BEGIN ISOLATION LEVEL READ COMMITTED", "COMMIT AND CHAIN", 1)

// QueueNextOwning adds statements to a batch that commit an [Owning] transaction and begin the next
// one. The session is never outside of a transaction, even if one of them fails. So a pooler cannot
// give it to another client.
func QueueNextOwning(batch *pgx.Batch) {
	batch.Queue("COMMIT AND CHAIN")
	batch.Queue("SET LOCAL statement_timeout = 0")
	batch.Queue(transactionSettings)
	batch.Queue(limitIdling)
}

// ErrSmallPool says that the transaction of a pooled worker has taken the pooler's last session.
var ErrSmallPool = errors.New("the pooler has no second session free: each group with Pooled (--pooled) keeps one, and needs more to work; enlarge the pooler's pool")

var errOtherServer = errors.New("the pooler has sent a statement to another server than the one with the worker's lock")

const pooledKey = "outbox/pooled"

// ConnectPooled opens a connection of a pooled worker. It leaves nothing in the sessions of a
// transaction pooler. Those keep their last application_name, so the name is not an owner's.
func ConnectPooled(ctx context.Context, base *pgx.ConnConfig) (*pgx.Conn, error) {
	cfg := Config(base, "pooled")
	cfg.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	cfg.DescriptionCacheCapacity = max(cfg.DescriptionCacheCapacity, 128)
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err == nil {
		KeepToServer(conn, pgtype.Timestamptz{})
	}
	return conn, err
}

// IsPooled reports whether conn comes from [ConnectPooled].
func IsPooled(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[pooledKey] != nil }

// KeepToServer makes the statements of a pooled connection fail on any server that was started at
// another time. NULL allows all.
func KeepToServer(conn *pgx.Conn, started pgtype.Timestamptz) {
	conn.PgConn().CustomData()[pooledKey] = started
}

// OfOwner runs the statements of an owner: as [Pinned], or on a pooled connection each in a
// transaction with the owner's settings. That transaction is sent whole, so a worker that freezes
// leaves none open.
func OfOwner(conn *pgx.Conn) eventsdb.DBTX {
	if !IsPooled(conn) {
		return Pinned(conn)
	}
	return framed(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		var batch pgx.Batch
		batch.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
		batch.Queue(transactionSettings)
		batch.Queue(eventsdb.TunePooled, conn.PgConn().CustomData()[pooledKey])
		before := batch.Len()
		batch.Queue(sql, args...)
		batch.Queue("COMMIT")
		results := conn.SendBatch(ctx, &batch)
		end := func(err error) error {
			err = cmp.Or(err, results.Close())
			if !conn.IsClosed() && conn.PgConn().TxStatus() != 'I' {
				err = cmp.Or(err, conn.PgConn().Exec(ctx, "ROLLBACK").Close())
			}
			return err
		}
		for range before {
			if _, err := results.Exec(); errtext.SQLState(err) == divisionByZero {
				return nil, end(errOtherServer)
			} else if err != nil {
				return nil, end(err)
			}
		}
		rows, err := results.Query()
		return endWith(rows, err, end)
	})
}

// roomPatience is how long a pooler may take to find a second session.
const roomPatience = 5 * time.Second

// CheckRoom returns [ErrSmallPool] unless conn gets a session, while another connection keeps one.
func CheckRoom(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, roomPatience)
	defer cancel()
	_, err := backendPID(ctx, conn.PgConn())
	if errors.Is(err, ErrNoSession) {
		return ErrSmallPool
	}
	return err
}
