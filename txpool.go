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

// boundedPool is a pool whose size is known.
type boundedPool interface {
	size() int
	share() *poolshare.Share
	// exhausted reports whether a caller has to wait for a connection that is in use.
	exhausted() bool
}

// txDatabase is the db of [TypedTx] or [TypedSQLTx].
type txDatabase interface {
	// pool returns the pool that its connections count against, or nil if none is known.
	// servicePool is [Config.Pool], or nil. A db that shows no size of its own probably draws on
	// that one.
	pool(servicePool *pgxpool.Pool) boundedPool
	// reserve waits for a connection.
	reserve(ctx context.Context) (reservation, error)
}

// reservation is a connection that was taken for one handler call. The zero value is none.
type reservation struct {
	pgx *pgxpool.Conn
	sql *sql.Conn
}

// release returns the connection to its pool. It can be called again.
func (r reservation) release() {
	if r.pgx != nil {
		r.pgx.Release()
	}
	if r.sql != nil {
		_ = r.sql.Close() // It fails only if the connection was returned before.
	}
}

// discard closes a connection of database/sql, which has no way to reset a whole pool.
func (r reservation) discard() {
	if r.sql != nil {
		_ = r.sql.Raw(func(any) error { return driver.ErrBadConn }) // It returns that error.
	}
}

// pgxDatabase is the db of [TypedTx].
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
		return reservation{}, nil // Its Begin may do more than take a connection.
	}
	conn, err := pool.Acquire(ctx)
	return reservation{pgx: conn}, err
}

// sqlDatabase is the db of [TypedSQLTx].
type sqlDatabase struct{ db *sql.DB }

func (d sqlDatabase) pool(servicePool *pgxpool.Pool) boundedPool {
	if d.db != nil && d.db.Stats().MaxOpenConnections > 0 {
		return sqlPool(d)
	}
	return boundedPGX(servicePool) // The db of stdlib.OpenDBFromPool has no limit of its own.
}

func (d sqlDatabase) reserve(ctx context.Context) (reservation, error) {
	if d.db == nil {
		return reservation{}, nil // The handler panics, which the dispatcher reports.
	}
	conn, err := d.db.Conn(ctx)
	return reservation{sql: conn}, err
}

// pgxPool is a [boundedPool] of pgx.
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

// sqlPool is a [boundedPool] of database/sql.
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
