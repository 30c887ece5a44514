// Package connect gives a worker its connections, and checks the database when the worker starts.
//
// Short statements use the pool (pool.go). Three long-lived sessions bypass it (sessions.go): the
// listener runs LISTEN, the owner's session holds the group's lock and fetches events, and the gate
// holds the lock that makes publishers send NOTIFY. These sessions use the direct URL, because a
// transaction pooler would break them.
package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/preflight"
)

// Config has the fields of outbox.Config that concern connections.
type Config struct {
	DatabaseURL    string
	Pool           *pgxpool.Pool
	ListenURL      string
	Pooled         bool
	ConnectTimeout time.Duration
}

// Database holds a worker's connections.
type Database struct {
	// Pool runs the worker's short statements. It combines Shared and Spare.
	Pool pgsession.Pool
	// Shared is the service's pool, or else the worker's own pool without Spare.
	Shared *pgxpool.Pool
	// Spare keeps one connection open for the worker alone.
	Spare *pgxpool.Pool
	// Facts is set by [Database.Check].
	Facts preflight.Facts

	cfg    Config
	main   *pgx.ConnConfig // the pool's connection settings
	direct *pgx.ConnConfig // the settings for long-lived sessions; main without a ListenURL

	mainLogins, directLogins pgsession.LoginBackoff

	// checked is the session that Check has opened, until it is handed out.
	checked atomic.Pointer[pgx.Conn]
	// mainIsDirect is true once Check has found no transaction pooler behind the main address.
	mainIsDirect atomic.Bool
	// passed is main or direct if the last session was opened there and has proved its affinity.
	passed atomic.Pointer[pgx.ConnConfig]
	// ownerSilentAt is when the owner's session last stopped responding.
	ownerSilentAt atomic.Pointer[time.Time]
	// ownerErr is the error of the last attempt to open the owner's session, or nil.
	ownerErr atomic.Pointer[error]
	// ownerPID is the backend process id of the owner's session, or 0 if it failed to open.
	ownerPID atomic.Int32
}

// New returns a database that has not connected yet. The caller must close it.
func New(ctx context.Context, cfg Config) (*Database, error) {
	db := &Database{cfg: cfg}
	if cfg.ListenURL != "" {
		direct, err := pgsession.ParseAddress(cfg.ListenURL) // This strips pool settings.
		if err != nil {
			return nil, fmt.Errorf("ListenURL: %w", err)
		}
		db.direct = direct.ConnConfig
	}
	if err := db.openPools(ctx); err != nil {
		return nil, err
	}
	db.main = db.Shared.Config().ConnConfig
	db.direct = cmp.Or(db.direct, db.main)
	db.mainLogins.Credentials = db.credentialsAt(db.main)
	db.directLogins.Credentials = db.credentialsAt(db.direct)
	return db, nil
}

// Check runs the start-up checks, and verifies that the direct URL reaches the same database as the
// pool. The session with which it does that is named for role, and is the next one that
// [Database.Owner] or [Database.Direct] returns. The caller limits the waits through ctx.
func (db *Database) Check(ctx context.Context, needs preflight.Needs, role string, log zerolog.Logger) error {
	// The checks must see the worker's role, but a shared connection may still have a tenant's.
	spare, err := db.Spare.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("reach the database: %w", err)
	}
	db.Facts, err = preflight.Check(ctx, spare.Conn(), needs, log)
	spare.Release()
	if err != nil || db.cfg.Pooled {
		return err
	}

	conn, err := db.dial(ctx, db.direct, role, db.cfg.ConnectTimeout)
	if err != nil {
		return fmt.Errorf("connect to the direct address: %w", err)
	}
	if err := db.checkDirect(ctx, conn); err != nil {
		return errors.Join(err, conn.Close(ctx))
	}
	db.mainIsDirect.Store(db.cfg.ListenURL == "")
	db.checked.Store(conn)
	return nil
}

// Close closes the connections that the worker has opened, except for the sessions that were handed
// out.
func (db *Database) Close(ctx context.Context) {
	if conn := db.checked.Swap(nil); conn != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fallbackTimeout)
		defer cancel()
		_ = conn.Close(ctx) // The session was never used.
	}
	closed := make(chan struct{})
	go func() {
		db.Spare.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(fallbackTimeout): // pgx waits for 15 s if the server does not respond.
	}
	if db.cfg.Pool == nil {
		db.Shared.Close()
	}
}
