// Package pgusable finds the pools and configurations on which pgx would panic.
package pgusable

import (
	"context"
	"database/sql"
	"errors"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ErrNil means that a pool or connection is nil.
var ErrNil = errors.New("the pool or connection is nil")

// IsNil reports whether db is nil, or a nil pool or connection. A service's own type may work even
// if it is nil.
func IsNil[DB any](db DB) bool {
	switch any(db) {
	case nil, (*pgxpool.Pool)(nil), (*pgxpool.Conn)(nil), (*pgx.Conn)(nil), (*sql.DB)(nil), (*sql.Conn)(nil), (*sql.Tx)(nil):
		return true
	}
	return false
}

// Config reports whether pgx.ConnectConfig accepts config. It does not accept a literal, or the
// configuration of pgx.Connect2 or pgxpool.New2.
//
// pgx reveals that only by a panic, so Config tries a copy that cannot reach the network.
func Config(config *pgx.ConnConfig) (accepted bool) {
	defer func() { _ = recover() }()
	trial := config.Copy()
	trial.Tracer = nil
	trial.LookupFunc = func(context.Context, string) ([]string, error) { return nil, net.ErrClosed }
	trial.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	_, _ = pgx.ConnectConfig(context.Background(), trial) // It always fails.
	return true
}

// Copyable reports whether more connections can be opened with the configuration of pool.
func Copyable(pool interface{ Config() *pgxpool.Config }) (copyable bool) {
	defer func() { _ = recover() }() // A literal pool has no configuration.
	return Config(pool.Config().ConnConfig)
}
