package pgsession

import (
	"context"
	"time"
)

// Server identifies one run of a server. Within a run, no committed transaction is lost.
type Server struct {
	// Started is pg_postmaster_start_time, which changes with a restart or a failover.
	Started time.Time
	// Recovered is the value of [RecoveredSQL]. It also changes if a server process crashes, which
	// the postmaster survives.
	Recovered string
}

// RecoveredSQL is the position in the WAL at which the server's last recovery ended, or an empty
// text if there was none. Aurora has no such position, and fails the function.
const RecoveredSQL = `concat(CASE WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END)`

type serverKey struct{}

// WithServer records in a handler's context which server the event was read from.
func WithServer(ctx context.Context, s Server) context.Context {
	return context.WithValue(ctx, serverKey{}, s)
}

// ServerChanged reports whether [WithServer] has stored another server in ctx than s.
func ServerChanged(ctx context.Context, s Server) bool {
	fetched, known := ctx.Value(serverKey{}).(Server)
	return known && (!fetched.Started.Equal(s.Started) || fetched.Recovered != s.Recovered)
}
