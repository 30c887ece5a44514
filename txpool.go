package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/poolshare"
)

// boundedPool is a connection pool with a known size. It hides the differences between pgx and
// database/sql from [admission], which limits transactional handlers to a share of a pool.
type boundedPool interface {
	size() int
	// share returns the slots of this pool that the handlers of the process compete for.
	share() *poolshare.Share
	// exhausted reports whether a caller has to wait for a connection that is in use.
	exhausted() bool
}

// txDatabase wraps the db argument of [TypedTx] or [TypedSQLTx].
type txDatabase interface {
	// pool returns the pool that the connections count against, or nil if none is known. A db
	// without a size of its own is assumed to draw on servicePool, which is [Config.Pool] or nil.
	pool(servicePool *pgxpool.Pool) boundedPool
	// reserve waits for a connection.
	reserve(ctx context.Context) (reservation, error)
}

// reservation holds the connection acquired for one handler call. At most one field is set, and the
// zero value holds no connection.
type reservation struct {
	pgx *pgxpool.Conn
	sql *sql.Conn
}

// release returns the connection to its pool. It is idempotent.
func (r reservation) release() {
	if r.pgx != nil {
		r.pgx.Release()
	}
	if r.sql != nil {
		_ = r.sql.Close() // Close fails only if the connection was already returned.
	}
}

// discard closes a database/sql connection so that it is not reused. Unlike pgx, database/sql
// cannot reset a whole pool.
func (r reservation) discard() {
	if r.sql != nil {
		_ = r.sql.Raw(func(any) error { return driver.ErrBadConn }) // Raw returns the same error.
	}
}

// pgxDatabase is the [txDatabase] of [TypedTx].
type pgxDatabase struct{ db TxBeginner }

func (d pgxDatabase) pool(servicePool *pgxpool.Pool) boundedPool {
	switch db := d.db.(type) {
	case *pgxpool.Pool:
		return boundedPGX(db)
	case *pgx.Conn:
		return singleConnection{db}
	}
	return boundedPGX(servicePool)
}

func (d pgxDatabase) reserve(ctx context.Context) (reservation, error) {
	pool, ok := d.db.(*pgxpool.Pool)
	if !ok {
		return reservation{}, nil // A custom Begin may do more than acquire a connection.
	}
	conn, err := pool.Acquire(ctx)
	return reservation{pgx: conn}, err
}

// sqlDatabase is the [txDatabase] of [TypedSQLTx].
type sqlDatabase struct{ db *sql.DB }

func (d sqlDatabase) pool(servicePool *pgxpool.Pool) boundedPool {
	if d.db != nil && d.db.Stats().MaxOpenConnections > 0 {
		return sqlPool(d)
	}
	return boundedPGX(servicePool) // The db of stdlib.OpenDBFromPool has no limit of its own.
}

func (d sqlDatabase) reserve(ctx context.Context) (reservation, error) {
	if d.db == nil {
		return reservation{}, nil // The handler will panic, and the dispatcher reports that.
	}
	conn, err := d.db.Conn(ctx)
	return reservation{sql: conn}, err
}

// pgxPool implements [boundedPool] for pgx.
type pgxPool struct{ pool *pgxpool.Pool }

func boundedPGX(pool *pgxpool.Pool) boundedPool {
	if pool == nil {
		return nil
	}
	return pgxPool{pool}
}

func (p pgxPool) size() int               { return int(p.pool.Stat().MaxConns()) }
func (p pgxPool) share() *poolshare.Share { return poolshare.Of(p.pool) }
func (p pgxPool) exhausted() bool         { return pgsession.Exhausted(p.pool) }

// sqlPool implements [boundedPool] for database/sql.
type sqlPool struct{ db *sql.DB }

func (p sqlPool) size() int               { return p.db.Stats().MaxOpenConnections }
func (p sqlPool) share() *poolshare.Share { return poolshare.Of(p.db) }

func (p sqlPool) exhausted() bool {
	stats := p.db.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// singleConnection is a [boundedPool] of one connection, which handlers use in turn.
type singleConnection struct{ conn *pgx.Conn }

func (singleConnection) size() int                 { return 1 }
func (c singleConnection) share() *poolshare.Share { return poolshare.Of(c.conn) }
func (singleConnection) exhausted() bool           { return false }
