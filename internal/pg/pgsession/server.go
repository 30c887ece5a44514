package pgsession

import (
	"context"
	"time"
)

type serverKey struct{}

// WithServer records in a handler's context which server the event was read from. started is the
// server's pg_postmaster_start_time, which distinguishes it from a promoted standby.
func WithServer(ctx context.Context, started time.Time) context.Context {
	return context.WithValue(ctx, serverKey{}, started)
}

// ServerOf returns the start time that [WithServer] stored in ctx, if any.
func ServerOf(ctx context.Context) (started time.Time, known bool) {
	started, known = ctx.Value(serverKey{}).(time.Time)
	return started, known
}
