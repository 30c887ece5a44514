package pgsession

import (
	"context"
	"time"
)

type serverKey struct{}

// WithServer returns the context of a handler whose event was read from the server that was started
// at a time. A standby that takes its place has another pg_postmaster_start_time.
func WithServer(ctx context.Context, started time.Time) context.Context {
	return context.WithValue(ctx, serverKey{}, started)
}

// ServerOf returns the time of [WithServer], if ctx has one.
func ServerOf(ctx context.Context) (started time.Time, known bool) {
	started, known = ctx.Value(serverKey{}).(time.Time)
	return started, known
}
