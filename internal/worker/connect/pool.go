package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/puddle/v2"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// poolIdleTime is how long the worker's own pool keeps unused connections besides the spare.
	poolIdleTime = 12 * time.Second
	// watchInterval is how often [Database.WatchPools] checks the pools.
	watchInterval = time.Second
)

// ErrPoolClosed means that the service has closed its pool while the worker was running.
var ErrPoolClosed = errors.New("Config.Pool was closed: stop the worker before you close its pool")

// openPools sets the pools. The spare has the settings and hooks of the service's pool. In the
// worker's own pool, it is one of the configured connections.
func (db *Database) openPools(ctx context.Context) (err error) {
	db.Shared = db.cfg.Pool
	var config *pgxpool.Config
	if db.Shared != nil {
		config = db.Shared.Config()
	} else {
		config, err = ownPoolConfig(db.cfg)
		if err != nil {
			return err
		}
		config.BeforeConnect = db.mainLogins.BeforeConnect
	}
	config.PingTimeout = max(config.PingTimeout, pgsession.PingTimeout)
	if config.ConnConfig.RuntimeParams == nil {
		config.ConnConfig.RuntimeParams = map[string]string{}
	}
	if config.ConnConfig.RuntimeParams["application_name"] == "" {
		config.ConnConfig.RuntimeParams["application_name"] = pgnames.Application + "pool"
	}

	spare := spareConfig(config, db.cfg.ConnectTimeout)
	pgsession.KeepPlans(spare.ConnConfig, db.mainIsDirect.Load)
	db.Spare, err = pgxpool.NewWithConfig(ctx, spare)
	if err != nil {
		return fmt.Errorf("open pool: %w", err)
	}
	if db.Shared == nil && config.MaxConns == 1 {
		db.Shared = db.Spare
	}
	if db.Shared == nil {
		config.MaxConns--
		config.MinConns = max(0, config.MinConns-1)
		db.Shared, err = pgxpool.NewWithConfig(ctx, config)
	}
	if err != nil {
		db.Spare.Close()
		return fmt.Errorf("open pool: %w", err)
	}
	db.Pool = pgsession.WithSpare(db.Shared, db.Spare)
	return nil
}

// spareConfig returns the configuration of a pool that never closes its one connection. It does not
// use MinConns, because closing the pool would then wait for a login that hangs.
func spareConfig(base *pgxpool.Config, connectTimeout time.Duration) *pgxpool.Config {
	config := base.Copy()
	config.MaxConns = 1
	config.MinConns = 0
	config.MinIdleConns = 0
	config.MaxConnLifetime = 0
	config.MaxConnIdleTime = math.MaxInt64
	config.ConnConfig.ConnectTimeout = cmp.Or(config.ConnConfig.ConnectTimeout, connectTimeout)
	return config
}

// ownPoolConfig configures a pool for the DatabaseURL. A small pool is enough: writing outcomes
// uses one connection at a time, and the probe another.
func ownPoolConfig(cfg Config) (*pgxpool.Config, error) {
	config, err := pgsession.ParseAddress(cfg.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("DatabaseURL: %w", err)
	}
	if !strings.Contains(cfg.DatabaseURL, "pool_max_conns") {
		config.MaxConns = 4
	}
	if !strings.Contains(cfg.DatabaseURL, "pool_max_conn_idle_time") {
		config.MaxConnIdleTime = poolIdleTime
	}
	if !strings.Contains(cfg.DatabaseURL, "pool_health_check_period") {
		config.HealthCheckPeriod = poolIdleTime / 3 // Only this check closes idle connections.
	}
	config.MaxConnLifetimeJitter = max(config.MaxConnLifetimeJitter, config.MaxConnLifetime/10)
	config.ConnConfig.ConnectTimeout = cfg.ConnectTimeout
	// A pooler loses prepared statements, which would break handlers' and hooks' transactions.
	switch conn := config.ConnConfig; {
	case conn.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement:
	case cfg.Pooled, cfg.ListenURL != "" && conn.DescriptionCacheCapacity <= 0:
		conn.DefaultQueryExecMode = pgx.QueryExecModeDescribeExec
	case cfg.ListenURL != "":
		conn.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // It adds no round trip.
	}
	return config, nil
}

// Main returns the pool on which the worker's health depends: the service's, or else its own.
func (db *Database) Main() pgsession.Pool {
	if db.cfg.Pool != nil {
		return db.cfg.Pool
	}
	return db.Pool
}

// WatchPools replaces the spare connection when it is lost. It returns [ErrPoolClosed] when the
// service closes its pool, or nil when ctx ends.
func (db *Database) WatchPools(ctx context.Context) error {
	var acquisitions int64
	for pause.For(ctx, watchInterval) == nil {
		if db.Spare.Stat().TotalConns() == 0 {
			_ = db.touch(ctx, db.Spare) // The statements that need a connection report an outage.
		}
		if db.cfg.Pool == nil {
			continue
		}
		// Only Acquire shows whether a pool is closed. One that has idle connections, or has just
		// handed one out, is not.
		stat := db.cfg.Pool.Stat()
		mayBeClosed := stat.IdleConns() == 0 && stat.AcquireCount() == acquisitions
		acquisitions = stat.AcquireCount()
		if !mayBeClosed {
			continue
		}
		if err := db.touch(ctx, db.cfg.Pool); errors.Is(err, puddle.ErrClosedPool) {
			return ErrPoolClosed
		}
	}
	return nil
}

// touch acquires a connection, and releases it. It waits for a slow login, because a rejection that
// nobody sees would begin no backoff.
func (db *Database) touch(ctx context.Context, pool *pgxpool.Pool) error {
	ctx, cancel := context.WithTimeout(ctx, db.cfg.ConnectTimeout)
	defer cancel()
	conn, err := pgsession.Acquire(ctx, pool)
	if err == nil {
		conn.Release()
	}
	return err
}
