package demo

import (
	"context"
	"time"
)

type pauseKey struct{}

// WithPause sets the time between two events of [Run], for the deprecated `outbox demo --rate`.
func WithPause(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, pauseKey{}, d)
}

// eventInterval returns the time between two events: the value from [WithPause], or the default.
func eventInterval(ctx context.Context) time.Duration {
	if d, ok := ctx.Value(pauseKey{}).(time.Duration); ok {
		return d
	}
	return defaultEventInterval
}
