package pgsession

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// ErrStandby says that a connection leads to a server in recovery.
var ErrStandby = errors.New("the server is a standby (in recovery)")

// renewTimeout limits the connection with which [Renew] tests a pool's address.
const renewTimeout = 3 * time.Second

// serverMode says whether a session can write.
type serverMode struct {
	standby  bool
	readOnly bool // It is a standby, or default_transaction_read_only is on.
}

func modeOf(ctx context.Context, on eventsdb.DBTX) (serverMode, error) {
	const sql = "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')::boolean"
	var mode serverMode
	err := Statements(on).QueryRow(ctx, sql).Scan(&mode.standby, &mode.readOnly)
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

// FollowPrimary tests one connection of a pool, and calls [Renew] if that one is read-only. It
// returns [ErrStandby] if the pool remains on a standby.
func FollowPrimary(ctx context.Context, pool *pgxpool.Pool) error {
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

// Renew closes the connections of a pool if a new connection to its address can write, and reports
// whether it did. Call it when one of them has turned out to be read-only.
//
// A pool keeps a connection for an hour, also one that it opened while its address led to a standby
// for a moment. The pool may be a service's, so Renew leaves it alone while new connections would
// be no better.
func Renew(ctx context.Context, pool *pgxpool.Pool) bool {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	conn, err := connectBeside(ctx, pool)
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
func renewIfReadOnly(ctx context.Context, pool *pgxpool.Pool, err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		Renew(ctx, pool)
	}
}

// connectBeside opens a connection to a pool's address that does not belong to the pool.
func connectBeside(ctx context.Context, pool *pgxpool.Pool) (*pgx.Conn, error) {
	config := pool.Config() // It is a copy.
	if config.BeforeConnect != nil {
		if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
			return nil, err
		}
	}
	return pgx.ConnectConfig(ctx, config.ConnConfig)
}
