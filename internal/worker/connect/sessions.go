package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// fallbackTimeout limits a connection attempt when the other URL is available as a fallback.
	fallbackTimeout = time.Second
	// statementCacheSize exceeds the number of statements that a session prepares. It overrides the
	// connection string, because strings written for poolers often disable the cache.
	statementCacheSize = 128
)

// Owner opens the owner's session, as [Database.Session] does. It records failures for the health
// checks, because a worker without that session can neither deliver events nor take over from
// another replica.
func (db *Database) Owner(ctx context.Context, role string) (conn *pgx.Conn, err error) {
	conn = db.checked.Swap(nil)
	if conn == nil {
		conn, err = db.Session(ctx, role)
	}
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

// OwnerErr returns an error if the last attempt to open the owner's session failed.
func (db *Database) OwnerErr() error {
	if err := db.ownerErr.Load(); err != nil {
		return fmt.Errorf("the worker cannot open its session, so events wait: %w", *err)
	}
	return nil
}

// OwnerPID returns the backend process id of the owner's session, or 0 if it failed to open.
func (db *Database) OwnerPID() int32 { return db.ownerPID.Load() }

// OwnerWentSilent records that the owner's session has stopped responding.
func (db *Database) OwnerWentSilent() { db.ownerSilentAt.Store(new(time.Now())) }

// Session opens a session for the owner or the gate. If the direct URL fails or is slow, it falls
// back to the main URL, unless that passes through a transaction pooler.
func (db *Database) Session(ctx context.Context, role string) (*pgx.Conn, error) {
	if db.direct == db.main {
		return db.open(ctx, db.main, role, db.cfg.ConnectTimeout)
	}

	// If the owner's session has just stopped responding, try the main URL first: the pool was
	// still able to reach the server there.
	if at := db.ownerSilentAt.Load(); at != nil && time.Since(*at) < fallbackTimeout {
		if conn, err := db.open(ctx, db.main, role, fallbackTimeout); err == nil {
			return conn, nil
		}
	}

	conn, directErr := db.open(ctx, db.direct, role, fallbackTimeout)
	if directErr == nil || ctx.Err() != nil {
		return conn, directErr
	}
	conn, mainErr := db.open(ctx, db.main, role, db.cfg.ConnectTimeout)
	if errors.Is(mainErr, pgsession.ErrPooled) && errors.Is(directErr, context.DeadlineExceeded) {
		// There is no fallback, and the direct URL may only be slow. Allow the full timeout.
		conn, directErr = db.open(ctx, db.direct, role, db.cfg.ConnectTimeout)
	}
	if conn == nil {
		return nil, errors.Join(directErr, mainErr)
	}
	return conn, nil
}

// Direct is [Database.Session] without the fallback.
func (db *Database) Direct(ctx context.Context, role string) (*pgx.Conn, error) {
	if conn := db.checked.Swap(nil); conn != nil {
		return conn, nil
	}
	return db.open(ctx, db.direct, role, db.cfg.ConnectTimeout)
}

// Unchecked opens a session at the direct URL, without checking where it leads.
func (db *Database) Unchecked(ctx context.Context, role string) (*pgx.Conn, error) {
	return db.dial(ctx, db.direct, role, db.cfg.ConnectTimeout)
}

// open dials a long-lived session and verifies it with [Database.checkSession].
func (db *Database) open(ctx context.Context, target *pgx.ConnConfig, role string, hostTimeout time.Duration) (*pgx.Conn, error) {
	ctx, cancel := timeout.PerWait(ctx, db.cfg.ConnectTimeout)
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

// logIn connects to target. A direct session caches prepared statements even if the pool does not,
// because no other client shares its server connection.
func (db *Database) logIn(ctx context.Context, target *pgx.ConnConfig, role string, hostTimeout time.Duration) (*pgx.Conn, error) {
	config, err := db.withCredentials(ctx, target)
	if err != nil {
		return nil, fmt.Errorf("the pool's BeforeConnect: %w", err)
	}
	config.ConnectTimeout = min(cmp.Or(config.ConnectTimeout, hostTimeout), hostTimeout)
	if db.passed.Load() == target {
		ctx = pgsession.WithPassedAddress(ctx)
	}
	if db.cfg.Pooled {
		return pgsession.ConnectPooled(ctx, config)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement
	config.StatementCacheCapacity = max(config.StatementCacheCapacity, statementCacheSize)
	return pgx.ConnectConfig(ctx, pgsession.Config(config, role))
}

// dial opens a long-lived session. hostTimeout limits the connection attempt to each host.
func (db *Database) dial(ctx context.Context, target *pgx.ConnConfig, role string, hostTimeout time.Duration) (conn *pgx.Conn, err error) {
	timeout.Progress(ctx)
	err = db.loginsAt(target).Try(ctx, func(ctx context.Context) error {
		conn, err = db.logIn(ctx, target, role, hostTimeout)
		return err
	})
	if err != nil {
		return nil, err
	}
	if pgsession.Affinity(conn) == nil {
		db.passed.Store(target)
	} else {
		db.passed.Store(nil)
	}

	// The session takes only the role of the pool's connections. Their hooks could also override
	// its settings. Behind a transaction pooler, the role would pass to other clients.
	hasPoolLogin := target.User == db.main.User || target.User == db.Facts.Login
	if hasPoolLogin && db.Facts.Role != db.Facts.Login && pgsession.Affinity(conn) == nil {
		err = eventsdb.New(pgsession.Statements(conn)).SetRole(ctx, db.Facts.Role)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("take the role of the pool's connections: %w", err), conn.Close(ctx))
	}
	return conn, nil
}

// withCredentials returns a copy of target for one login. A direct URL that names the pool's user
// without a password gets the pool's credentials, but keeps its own address.
func (db *Database) withCredentials(ctx context.Context, target *pgx.ConnConfig) (*pgx.ConnConfig, error) {
	config := target.Copy()
	borrows := target != db.main && target.User == db.main.User && target.Password == ""
	switch {
	case target != db.main && !borrows:
		return config, nil
	case db.cfg.Pool == nil && !borrows: // The configuration rereads its password file by itself.
		return config, nil
	case db.cfg.Pool == nil:
		config.Password = pgsession.CurrentPassword(db.main)
		return config, nil
	}

	config.Password = db.main.Password
	hook := db.cfg.Pool.Config().BeforeConnect
	if hook == nil {
		return config, nil
	}
	if !borrows {
		return config, hook(ctx, config)
	}
	hooked := config.Copy() // A token can be valid only for the host that the hook sees.
	err := hook(ctx, hooked)
	config.User = hooked.User
	config.Password = hooked.Password
	return config, err
}

// checkSession returns an error unless conn is connected to the primary, and to the same database
// as the pool. Advisory locks on a standby server would not exclude other workers.
func (db *Database) checkSession(ctx context.Context, conn *pgx.Conn) error {
	if err := pgsession.CheckPrimary(ctx, conn); err != nil || db.cfg.Pooled {
		return err
	}
	err := db.checkDirect(ctx, conn)
	if !errors.Is(err, pgsession.ErrOtherDatabase) {
		return err
	}
	// The pool may have connected while its URL still pointed to another server.
	if err := pgsession.FollowPrimary(ctx, db.Pool); err != nil {
		return err
	}
	db.Spare.Reset() // Unlike the pool's other connections, it never expires.
	return db.checkDirect(ctx, conn)
}

// checkDirect wraps [pgsession.CheckDirect]. Without a ListenURL, a mismatch means that a single
// URL reaches several databases, and the error says so.
func (db *Database) checkDirect(ctx context.Context, conn *pgx.Conn) error {
	err := pgsession.CheckDirect(ctx, db.Pool, conn)
	if errors.Is(err, pgsession.ErrOtherDatabase) && db.direct == db.main {
		return pgsession.ErrSeveralDatabases
	}
	return err
}
