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

// Errors of a database that a worker cannot start on. Each comes wrapped in a line that says what
// to do.
var (
	// ErrNotMigrated: the schema is missing, too old for this build, or too damaged.
	ErrNotMigrated = preflight.ErrNotMigrated
	// ErrNewerSchema: the schema is newer than this build. A worker and migrations.Apply go on;
	// only migrations.Down, DownAll and Status return it.
	ErrNewerSchema = schema.ErrNewer
	// ErrStandby: the server is in recovery.
	ErrStandby = preflight.ErrStandby
	// ErrPrivileges: the role lacks privileges.
	ErrPrivileges = audit.ErrPrivileges
)

// database is how a worker reaches the database: by a pool, and by sessions that stay open.
type database struct {
	pool    *pgxpool.Pool
	ownPool bool
	main    *pgx.ConnConfig // the address of the pool
	direct  *pgx.ConnConfig // the address for LISTEN and advisory locks
	split   bool            // the two are different
	pooled  bool            // there is no direct address: see [Config.Pooled]
	// prepare is the pool's BeforeConnect, by which services give each connection a new password.
	prepare  func(context.Context, *pgx.ConnConfig) error
	monitors poolMonitors
	facts    preflight.Facts
	timeout  time.Duration
	silentAt atomic.Pointer[time.Time] // when the owner's session last went silent
	// ownerErr is why the last attempt to open the owner's session failed. It is nil after a
	// success.
	ownerErr atomic.Pointer[error]
	// ownerPID is the server's process of that session, or 0 after a failure.
	ownerPID atomic.Int32
	// incident is the lock or the read-only default that the last diagnosis has found.
	incident atomic.Pointer[incident.Incident]
	// poolSilent is set when a statement on the pool times out, and until no incident is found.
	poolSilent atomic.Bool
	// diagnoses takes requests for a diagnosis, each a channel to close afterwards. unwatched is
	// closed once nobody answers them.
	diagnoses chan chan struct{}
	unwatched chan struct{}
}

// connect opens the pool. It checks that a worker can work on the database, and that the direct
// address leads to the same one.
func (w *Worker) connect(ctx context.Context) (db *database, err error) {
	db = &database{pool: w.cfg.Pool, pooled: w.cfg.Pooled, timeout: w.cfg.ConnectTimeout}
	db.diagnoses = make(chan chan struct{})
	db.unwatched = make(chan struct{})
	defer func() {
		if err != nil {
			db.close()
		}
	}()
	if db.pool == nil {
		db.ownPool = true
		db.pool, err = openPool(ctx, w.cfg)
		if err != nil {
			return db, err
		}
	}
	pool := db.pool.Config()
	db.main = pool.ConnConfig
	db.prepare = pool.BeforeConnect
	db.direct = db.main
	if w.cfg.ListenURL != "" {
		db.direct, err = parseAddress(w.cfg.ListenURL)
		if err != nil {
			return db, fmt.Errorf("ListenURL: %w", err)
		}
		db.split = true
	}

	db.monitors = w.newPoolMonitors(db.pool)

	checking, cancel := context.WithTimeout(ctx, w.cfg.ConnectTimeout)
	defer cancel()
	if !db.ownPool {
		if err := db.checkPool(checking); err != nil && !errors.Is(err, ErrStandby) {
			return db, err // The next check says what to do about a standby.
		}
	}
	needs := preflight.Needs{Audit: w.cfg.Audit, Archive: w.cfg.ArchiveAt != ""}
	db.facts, err = preflight.Check(checking, db.pool, needs, w.cfg.Log)
	if err != nil {
		return db, err
	}
	program := roster.Program{
		Group: w.cfg.Group, Hooked: w.cfg.onPublished() != nil,
		Subscribers: roster.Subscribers(w.cfg.Group, w.dispatcher.Subscribers(), w.dispatcher.Types()),
	}
	if err := program.Check(checking, eventsdb.New(pgsession.Statements(db.pool))); err != nil {
		return db, err
	}
	w.noteSchema(db.facts.Version)
	if db.pooled {
		return db, nil
	}
	conn, err := db.connectListener(checking)
	if err != nil {
		return db, fmt.Errorf("connect to the direct address: %w", err)
	}
	return db, errors.Join(db.checkDirect(checking, conn), conn.Close(checking))
}

// checkPool returns an error unless the pool has a connection to the primary before ctx ends. If
// all connections are in use, the error says so and does not blame the database.
func (db *database) checkPool(ctx context.Context) error {
	monitor := db.monitors.ofWorker()
	full := monitor.err()
	if full == nil {
		full = monitor.update(ctx)
	}
	err := pgsession.FollowPrimary(ctx, db.pool)
	switch {
	case err == nil:
		return nil
	case full != nil && errors.Is(err, context.DeadlineExceeded):
		return full
	}
	return fmt.Errorf("reach the database: %w", err)
}

// ErrOtherDatabase: the direct address leads to another database than the main one.
var ErrOtherDatabase = pgsession.ErrOtherDatabase

// ErrPooled: a transaction pooler is behind the address of the long-lived sessions.
var ErrPooled = pgsession.ErrPooled

// openPool opens the pool of a worker that was given a URL. Writing outcomes takes one connection
// at a time, and the probe another.
func openPool(ctx context.Context, cfg Config) (*pgxpool.Pool, error) {
	config, err := pgsession.ParseAddress(cfg.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("DatabaseURL: %w", err)
	}
	if !strings.Contains(cfg.DatabaseURL, "pool_max_conns") {
		config.MaxConns = 4
	}
	config.MaxConnLifetimeJitter = max(config.MaxConnLifetimeJitter, config.MaxConnLifetime/10)
	config.PingTimeout = max(config.PingTimeout, 5*time.Second)
	config.ConnConfig.ConnectTimeout = cfg.ConnectTimeout
	if config.ConnConfig.RuntimeParams["application_name"] == "" {
		config.ConnConfig.RuntimeParams["application_name"] = pgnames.Application + "pool"
	}
	if mode := &config.ConnConfig.DefaultQueryExecMode; cfg.Pooled && *mode == pgx.QueryExecModeCacheStatement {
		*mode = pgx.QueryExecModeDescribeExec // for the transactions of handlers and hooks: a pooler loses prepared statements
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("open pool: %w", err)
	}
	return pool, nil
}

// parseAddress reads an address for a single connection. It accepts settings of a pool, such as
// pool_max_conns, and keeps them from the server.
func parseAddress(address string) (*pgx.ConnConfig, error) {
	config, err := pgsession.ParseAddress(address)
	if err != nil {
		return nil, err
	}
	return config.ConnConfig, nil
}

func (db *database) close() {
	if db.ownPool && db.pool != nil {
		db.pool.Close()
	}
}

// connectListener opens the session that listens.
func (db *database) connectListener(ctx context.Context) (*pgx.Conn, error) {
	return db.dial(ctx, db.direct, "listener", db.timeout)
}

// dial opens a session that stays open. A host has so long to let it in. The session prepares its
// statements even if the pool must not, because it is not shared.
func (db *database) dial(ctx context.Context, address *pgx.ConnConfig, role string, patience time.Duration) (*pgx.Conn, error) {
	config := address.Copy()
	if address == db.main && db.prepare != nil {
		if err := db.prepare(ctx, config); err != nil {
			return nil, fmt.Errorf("the pool's BeforeConnect: %w", err)
		}
	}
	config.ConnectTimeout = min(cmp.Or(config.ConnectTimeout, patience), patience)
	if db.pooled {
		return pgsession.ConnectPooled(ctx, config)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement
	config.StatementCacheCapacity = max(config.StatementCacheCapacity, preparedStatements)
	return pgx.ConnectConfig(ctx, pgsession.Config(config, role))
}

// preparedStatements is more than a session has. Addresses of poolers often switch the cache off.
const preparedStatements = 128

// connectOwner is [database.connectAs] for the owner's session. It remembers a failure, because a
// worker without that session can neither deliver nor take over.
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

// checkOwnerSession returns an error while the session with the worker's lock cannot be opened.
func (db *database) checkOwnerSession() error {
	if err := db.ownerErr.Load(); err != nil {
		return fmt.Errorf("the worker cannot open its session, so events wait: %w", *err)
	}
	return nil
}

// connectAs returns a function that opens a session for the owner or the gate. If the direct
// address is slow to answer, it tries the main one, unless a transaction pooler is behind that.
// Just after a silence the main address comes first: the pool has answered there.
func (db *database) connectAs(role string) func(context.Context) (*pgx.Conn, error) {
	return func(ctx context.Context) (*pgx.Conn, error) {
		if !db.split {
			return db.open(ctx, db.main, role, db.timeout)
		}
		if at := db.silentAt.Load(); at != nil && time.Since(*at) < directPatience {
			if conn, err := db.open(ctx, db.main, role, directPatience); err == nil {
				return conn, nil
			}
		}
		conn, direct := db.open(ctx, db.direct, role, directPatience)
		if direct == nil || ctx.Err() != nil {
			return conn, direct
		}
		conn, main := db.open(ctx, db.main, role, db.timeout)
		if errors.Is(main, ErrPooled) && errors.Is(direct, context.DeadlineExceeded) { // it may just be far away
			conn, direct = db.open(ctx, db.direct, role, db.timeout)
		}
		if conn == nil {
			return nil, errors.Join(direct, main)
		}
		return conn, nil
	}
}

// directPatience is how long the direct address may take if the main one can replace it.
const directPatience = time.Second

func (db *database) open(ctx context.Context, address *pgx.ConnConfig, role string, patience time.Duration) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, db.timeout)
	defer cancel()
	conn, err := db.dial(ctx, address, role, patience)
	if err != nil {
		return nil, err
	}
	if err := db.checkSession(ctx, conn); err != nil {
		_ = conn.Close(ctx) // the first error says why
		return nil, err
	}
	return conn, nil
}

// checkSession returns an error unless a new session leads to the primary, and to the pool's
// database. Advisory locks on a standby would exclude nobody.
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
	// The pool may have connected while its address led to a standby.
	if err := pgsession.FollowPrimary(ctx, db.pool); err != nil {
		return err
	}
	return db.checkDirect(ctx, conn)
}

// checkDirect is [pgsession.CheckDirect], with an error that fits the number of addresses.
func (db *database) checkDirect(ctx context.Context, conn *pgx.Conn) error {
	err := pgsession.CheckDirect(ctx, db.pool, conn)
	if errors.Is(err, ErrOtherDatabase) && !db.split {
		return pgsession.ErrSeveralDatabases
	}
	return err
}
