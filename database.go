package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/internal/schema"
	"github.com/outbox/outbox/internal/worker/roster"
)

// These errors describe a database that is not ready for a worker. They are wrapped in a message
// that explains the fix, so test for them with errors.Is.
var (
	// ErrNotMigrated means that the schema is missing, too old for this build, or too damaged.
	ErrNotMigrated = preflight.ErrNotMigrated
	// ErrNewerSchema means that the schema is newer than this build. Workers and migrations.Apply
	// accept a newer schema; only migrations.Down, DownAll and Status return this error.
	ErrNewerSchema = schema.ErrNewer
	// ErrStandby means that the PostgreSQL server is in recovery, and so is not the primary.
	ErrStandby = preflight.ErrStandby
	// ErrPrivileges means that the database role is missing required privileges.
	ErrPrivileges = audit.ErrPrivileges
)

// database gives a worker its connections, and tracks their health.
//
// Short statements use the pool. Three long-lived sessions bypass it: the listener runs LISTEN, the
// owner's session holds the group's lock and fetches events, and the gate holds the lock that makes
// publishers send NOTIFY. These sessions use the direct URL, because a transaction pooler would
// break them.
type database struct {
	pool         *pgxpool.Pool
	ownsPool     bool            // whether the worker opened the pool, and must close it
	main         *pgx.ConnConfig // the pool's connection settings
	direct       *pgx.ConnConfig // the settings for LISTEN and advisory locks
	hasListenURL bool            // whether direct differs from main
	pooled       bool            // [Config.Pooled]: no direct connection is possible
	// beforeConnect is the pool's BeforeConnect hook, which services use to rotate passwords.
	beforeConnect  func(context.Context, *pgx.ConnConfig) error
	monitors       poolMonitors
	facts          preflight.Facts
	connectTimeout time.Duration

	// ownerUnresponsiveAt is when the owner's session last stopped responding.
	ownerUnresponsiveAt atomic.Pointer[time.Time]
	// ownerErr is the error of the last attempt to open the owner's session, or nil.
	ownerErr atomic.Pointer[error]
	// ownerPID is the backend process id of the owner's session, or 0 if it failed to open.
	ownerPID atomic.Int32

	// incident is the blocking lock or read-only setting that the last diagnosis found, or nil.
	incident atomic.Pointer[incident.Incident]
	// poolUnresponsive is set when a statement on the pool times out. It is cleared when a
	// diagnosis finishes in time and finds no incident.
	poolUnresponsive atomic.Bool
	// diagnosisRequests carries requests to [Worker.watchIncidents]. Each request is a channel that
	// is closed when the diagnosis is done.
	diagnosisRequests chan chan struct{}
	// watcherDone is closed when [Worker.watchIncidents] has returned.
	watcherDone chan struct{}
}

// connect opens the pool and runs the start-up checks of the schema, the privileges and the
// subscribers. It also verifies that the direct URL and the pool reach the same database.
func (w *Worker) connect(ctx context.Context, ifReset preflight.ResetPolicy) (db *database, err error) {
	db = &database{
		pool:              w.cfg.Pool,
		pooled:            w.cfg.Pooled,
		connectTimeout:    w.cfg.ConnectTimeout,
		diagnosisRequests: make(chan chan struct{}),
		watcherDone:       make(chan struct{}),
	}
	defer func() {
		if err != nil {
			db.close()
		}
	}()

	if db.pool == nil {
		db.ownsPool = true
		db.pool, err = openPool(ctx, w.cfg)
		if err != nil {
			return db, err
		}
	}
	poolConfig := db.pool.Config()
	db.main = poolConfig.ConnConfig
	db.beforeConnect = poolConfig.BeforeConnect
	db.direct = db.main
	if w.cfg.ListenURL != "" {
		db.direct, err = parseConnString(w.cfg.ListenURL)
		if err != nil {
			return db, fmt.Errorf("ListenURL: %w", err)
		}
		db.hasListenURL = true
	}

	db.monitors = w.newPoolMonitors(db.pool)

	checkCtx, cancel := context.WithTimeout(ctx, w.cfg.ConnectTimeout)
	defer cancel()
	if !db.ownsPool {
		// ErrStandby is left to preflight.Check, whose message explains the fix.
		if err := db.checkPool(checkCtx); err != nil && !errors.Is(err, ErrStandby) {
			return db, err
		}
	}
	needs := preflight.Needs{Audit: w.cfg.Audit, Archive: w.cfg.ArchiveAt != "", IfReset: ifReset}
	db.facts, err = preflight.Check(checkCtx, db.pool, needs, w.cfg.Log)
	if err != nil {
		return db, err
	}
	program := roster.Program{
		Group:       w.cfg.Group,
		Hooked:      w.cfg.onPublished() != nil,
		Subscribers: roster.Subscribers(w.cfg.Group, w.dispatcher.Subscribers(), w.dispatcher.Types(), w.dispatcher.FormerNames()),
	}
	if err := program.Check(checkCtx, eventsdb.New(pgsession.Statements(db.pool))); err != nil {
		return db, err
	}
	w.recordSchemaVersion(db.facts.Version)

	if db.pooled {
		return db, nil
	}
	conn, err := db.connectListener(checkCtx)
	if err != nil {
		return db, fmt.Errorf("connect to the direct address: %w", err)
	}
	err = db.checkDirect(checkCtx, conn)
	return db, errors.Join(err, conn.Close(checkCtx))
}

// checkPool returns an error unless the pool provides a connection to the primary before ctx is
// done. If all connections are in use, it reports a full pool rather than an unreachable database.
func (db *database) checkPool(ctx context.Context) error {
	monitor := db.monitors.workerPool()
	fullErr := monitor.err()
	if fullErr == nil {
		fullErr = monitor.update(ctx)
	}
	err := pgsession.FollowPrimary(ctx, db.pool)
	switch {
	case err == nil:
		return nil
	case fullErr != nil && errors.Is(err, context.DeadlineExceeded):
		return fullErr
	}
	return fmt.Errorf("reach the database: %w", err)
}

// ErrOtherDatabase means that [Config.ListenURL] and the pool connect to different databases.
var ErrOtherDatabase = pgsession.ErrOtherDatabase

// ErrPooled means that the worker's long-lived sessions would pass through a transaction pooler.
// Set [Config.ListenURL] or [Config.Pooled].
var ErrPooled = pgsession.ErrPooled

// poolIdleTime is how long the worker's own pool keeps an unused connection. It exceeds the ten
// seconds between Kubernetes' readiness probes, which would otherwise each open a connection.
const poolIdleTime = 12 * time.Second

// openPool opens a pool for [Config.DatabaseURL]. A small pool is enough: writing outcomes uses one
// connection at a time, and the probe another.
func openPool(ctx context.Context, cfg Config) (*pgxpool.Pool, error) {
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
	config.PingTimeout = max(config.PingTimeout, 5*time.Second)
	config.ConnConfig.ConnectTimeout = cfg.ConnectTimeout
	if config.ConnConfig.RuntimeParams["application_name"] == "" {
		config.ConnConfig.RuntimeParams["application_name"] = pgnames.Application + "pool"
	}
	if cfg.Pooled && config.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		// A pooler loses prepared statements, which would break handlers' and hooks' transactions.
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeDescribeExec
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("open pool: %w", err)
	}
	return pool, nil
}

// parseConnString parses the connection string of a single connection. It accepts pool settings
// such as pool_max_conns, and strips them so that they are not sent to the server.
func parseConnString(connString string) (*pgx.ConnConfig, error) {
	config, err := pgsession.ParseAddress(connString)
	if err != nil {
		return nil, err
	}
	return config.ConnConfig, nil
}

func (db *database) close() {
	if db.ownsPool && db.pool != nil {
		db.pool.Close()
	}
}

// connectListener opens the session that runs LISTEN.
func (db *database) connectListener(ctx context.Context) (*pgx.Conn, error) {
	return db.dial(ctx, db.direct, "listener", db.connectTimeout)
}

// dial opens a long-lived session. hostTimeout limits the connection attempt to each host. A direct
// session caches prepared statements even if the pool does not, because no other client shares its
// server connection.
func (db *database) dial(ctx context.Context, target *pgx.ConnConfig, role string, hostTimeout time.Duration) (*pgx.Conn, error) {
	config := target.Copy()
	if target == db.main && db.beforeConnect != nil {
		if err := db.beforeConnect(ctx, config); err != nil {
			return nil, fmt.Errorf("the pool's BeforeConnect: %w", err)
		}
	}
	config.ConnectTimeout = min(cmp.Or(config.ConnectTimeout, hostTimeout), hostTimeout)
	if db.pooled {
		return pgsession.ConnectPooled(ctx, config)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement
	config.StatementCacheCapacity = max(config.StatementCacheCapacity, statementCacheSize)
	return pgx.ConnectConfig(ctx, pgsession.Config(config, role))
}

// statementCacheSize exceeds the number of statements that a session prepares. It overrides the
// connection string, because strings written for poolers often disable the cache.
const statementCacheSize = 128

// connectOwner is [database.connectAs] for the owner's session. It records failures for the health
// checks, because a worker without that session can neither deliver events nor take over from
// another replica.
func (db *database) connectOwner(role string) func(context.Context) (*pgx.Conn, error) {
	connect := db.connectAs(role)
	return func(ctx context.Context) (*pgx.Conn, error) {
		conn, err := connect(ctx)
		switch {
		case err == nil:
			db.ownerErr.Store(nil)
			db.ownerPID.Store(pgsession.ServerPID(conn))
		case ctx.Err() == nil:
			db.ownerErr.Store(&err)
			db.ownerPID.Store(0)
		}
		return conn, err
	}
}

// checkOwnerSession returns an error if the last attempt to open the owner's session failed.
func (db *database) checkOwnerSession() error {
	if err := db.ownerErr.Load(); err != nil {
		return fmt.Errorf("the worker cannot open its session, so events wait: %w", *err)
	}
	return nil
}

// connectAs returns a function that opens a session for the owner or the gate. If the direct URL
// fails or is slow, the function falls back to the main URL, unless that passes through a
// transaction pooler.
func (db *database) connectAs(role string) func(context.Context) (*pgx.Conn, error) {
	return func(ctx context.Context) (*pgx.Conn, error) {
		if !db.hasListenURL {
			return db.open(ctx, db.main, role, db.connectTimeout)
		}

		// If the owner's session has just stopped responding, try the main URL first: the pool was
		// still able to reach the server there.
		if at := db.ownerUnresponsiveAt.Load(); at != nil && time.Since(*at) < fallbackTimeout {
			if conn, err := db.open(ctx, db.main, role, fallbackTimeout); err == nil {
				return conn, nil
			}
		}

		conn, directErr := db.open(ctx, db.direct, role, fallbackTimeout)
		if directErr == nil || ctx.Err() != nil {
			return conn, directErr
		}
		conn, mainErr := db.open(ctx, db.main, role, db.connectTimeout)
		if errors.Is(mainErr, ErrPooled) && errors.Is(directErr, context.DeadlineExceeded) {
			// There is no fallback, and the direct URL may only be slow. Allow the full timeout.
			conn, directErr = db.open(ctx, db.direct, role, db.connectTimeout)
		}
		if conn == nil {
			return nil, errors.Join(directErr, mainErr)
		}
		return conn, nil
	}
}

// fallbackTimeout limits a connection attempt when the other URL is available as a fallback.
const fallbackTimeout = time.Second

// open dials a long-lived session and verifies it with [database.checkSession].
func (db *database) open(ctx context.Context, target *pgx.ConnConfig, role string, hostTimeout time.Duration) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, db.connectTimeout)
	defer cancel()
	conn, err := db.dial(ctx, target, role, hostTimeout)
	if err != nil {
		return nil, err
	}
	if err := db.checkSession(ctx, conn); err != nil {
		_ = conn.Close(ctx) // The failed check is the error to report.
		return nil, err
	}
	return conn, nil
}

// checkSession returns an error unless conn is connected to the primary, and to the same database
// as the pool. Advisory locks on a standby server would not exclude other workers.
func (db *database) checkSession(ctx context.Context, conn *pgx.Conn) error {
	if err := pgsession.CheckPrimary(ctx, conn); err != nil {
		return err
	}
	if db.pooled {
		return nil
	}
	err := db.checkDirect(ctx, conn)
	if !errors.Is(err, ErrOtherDatabase) {
		return err
	}
	// The pool may have connected while its URL still pointed to a standby server.
	if err := pgsession.FollowPrimary(ctx, db.pool); err != nil {
		return err
	}
	return db.checkDirect(ctx, conn)
}

// checkDirect wraps [pgsession.CheckDirect]. Without a ListenURL, a mismatch means that a single
// URL reaches several databases, and the error says so.
func (db *database) checkDirect(ctx context.Context, conn *pgx.Conn) error {
	err := pgsession.CheckDirect(ctx, db.pool, conn)
	if errors.Is(err, ErrOtherDatabase) && !db.hasListenURL {
		return pgsession.ErrSeveralDatabases
	}
	return err
}
