package handlertx

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

// boundedPool is a connection pool with a known size. It hides the differences between pgx and
// database/sql from [admission], which limits transactional handlers to a share of a pool.
type boundedPool interface {
	size() int
	// share returns the slots of this pool that the handlers of the process compete for.
	share() *poolShare
	// exhausted reports whether a caller has to wait for a connection that is in use.
	exhausted() bool
}

// database wraps the db argument of [OnPGX] or [OnSQL].
type database interface {
	// pool returns the pool that the connections count against, or nil if none is known. A db
	// without a size of its own is assumed to draw on servicePool, which may be nil.
	pool(servicePool *pgxpool.Pool) boundedPool
	// probe runs [probeSQL], and scans its row into result.
	probe(ctx context.Context, result ...any) error
}

// pgxDatabase is the [database] of [OnPGX].
type pgxDatabase struct{ db pgsession.Beginner }

func (d pgxDatabase) pool(servicePool *pgxpool.Pool) boundedPool {
	switch db := d.db.(type) {
	case *pgxpool.Pool:
		return boundedPGX(db)
	case *pgx.Conn:
		return singleConnection{db}
	}
	return boundedPGX(servicePool)
}

// sqlDatabase is the [database] of [OnSQL].
type sqlDatabase struct{ db *sql.DB }

func (d sqlDatabase) pool(servicePool *pgxpool.Pool) boundedPool {
	if d.db != nil && (servicePool == nil || d.db.Stats().MaxOpenConnections > 0) {
		return sqlPool(d)
	}
	return boundedPGX(servicePool) // The db of stdlib.OpenDBFromPool has no limit of its own.
}

// pgxPool implements [boundedPool] for pgx.
type pgxPool struct{ pool *pgxpool.Pool }

func boundedPGX(pool *pgxpool.Pool) boundedPool {
	if pool == nil {
		return nil
	}
	return pgxPool{pool}
}

func (p pgxPool) size() int         { return int(p.pool.Stat().MaxConns()) }
func (p pgxPool) share() *poolShare { return shareOf(p.pool) }
func (p pgxPool) exhausted() bool   { return pgsession.Exhausted(p.pool) }

// sqlPool implements [boundedPool] for database/sql.
type sqlPool struct{ db *sql.DB }

// unlimitedSize is the size of a *sql.DB without a limit. Its real limit is the server's
// max_connections, which other clients need too.
const unlimitedSize = 10

func (p sqlPool) size() int         { return cmp.Or(p.db.Stats().MaxOpenConnections, unlimitedSize) }
func (p sqlPool) share() *poolShare { return shareOf(p.db) }

func (p sqlPool) exhausted() bool {
	stats := p.db.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// singleConnection is a [boundedPool] of one connection, which handlers use in turn.
type singleConnection struct{ conn *pgx.Conn }

func (singleConnection) size() int           { return 1 }
func (c singleConnection) share() *poolShare { return shareOf(c.conn) }
func (singleConnection) exhausted() bool     { return false }
