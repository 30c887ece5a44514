package pgsession

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// ErrStandby means that a connection leads to a server in recovery.
var ErrStandby = errors.New("the server is a standby (in recovery)")

// renewTimeout limits the test connection of [Renew].
const renewTimeout = 3 * time.Second

// serverMode says whether a session can write.
type serverMode struct {
	standby  bool
	readOnly bool // true on a standby, or if default_transaction_read_only is on
}

const serverModeQuery = "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')::boolean"

func modeOf(ctx context.Context, on eventsdb.DBTX) (serverMode, error) {
	var mode serverMode
	err := Statements(on).QueryRow(ctx, serverModeQuery).Scan(&mode.standby, &mode.readOnly)
	return mode, err
}

// CheckPrimary returns [ErrStandby] if a connection leads to a standby.
func CheckPrimary(ctx context.Context, conn *pgx.Conn) error {
	mode, err := modeOf(ctx, conn)
	if mode.standby {
		return ErrStandby
	}
	return err
}

// FollowPrimary tests one connection of pool, and calls [Renew] if the connection is read-only. It
// returns [ErrStandby] if the pool remains on a standby.
func FollowPrimary(ctx context.Context, pool Pool) error {
	mode, err := modeOf(ctx, pool)
	if err != nil || !mode.readOnly {
		return err
	}
	renewed := Renew(ctx, pool)
	if mode.standby && !renewed {
		return ErrStandby
	}
	return nil
}

// Renew resets pool if a new connection to the same URL is writable, and reports whether it did.
// Call it when one of the pool's connections turns out to be read-only.
//
// A pool keeps a connection for an hour, even one that it opened while the URL briefly led to a
// standby. The pool may belong to a service, so Renew resets it only if that helps. A pool that
// allows no test connection loses one read-only connection with each call instead.
func Renew(ctx context.Context, pool Pool) bool {
	ctx, cancel := timeout.PerWait(ctx, renewTimeout)
	defer cancel()
	conn, err := connectOutsidePool(ctx, pool)
	if errors.Is(err, errNotCopyable) && pool.Stat().IdleConns() > 0 {
		closeIfReadOnly(ctx, pool)
	}
	if err != nil {
		return false
	}
	defer conn.Close(ctx)
	mode, err := modeOf(ctx, conn)
	if err != nil || mode.readOnly {
		return false
	}
	pool.Reset()
	return true
}

// renewIfReadOnly calls [Renew] if err says that a connection of the pool could not write.
func renewIfReadOnly(ctx context.Context, pool Pool, err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		Renew(ctx, pool)
	}
}

// closeIfReadOnly takes one connection out of pool, if that connection cannot write.
func closeIfReadOnly(ctx context.Context, pool Pool) {
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return
	}
	defer conn.Release()
	mode, err := modeOf(ctx, conn.Conn())
	if err == nil && mode.readOnly {
		_ = conn.Conn().Close(ctx) // It is closed even after an error.
	}
}

var errNotCopyable = errors.New("the pool's configuration opens no connection outside the pool")

// connectOutsidePool opens a standalone connection with the pool's configuration.
func connectOutsidePool(ctx context.Context, pool Pool) (conn *pgx.Conn, err error) {
	config := pool.Config() // Config returns a copy, so the hook may modify it.
	if !pgusable.Config(config.ConnConfig) {
		return nil, errNotCopyable
	}
	err = loginBackoffOf(ctx, pool).Try(ctx, func(ctx context.Context) error {
		if config.BeforeConnect != nil {
			if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
				return err
			}
		}
		conn, err = pgx.ConnectConfig(ctx, config.ConnConfig)
		return err
	})
	return conn, err
}
