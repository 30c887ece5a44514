// Package pause provides sleeps and wake-up signals for background loops.
package pause

import (
	"context"
	"time"
)

// For sleeps for d. If ctx ends first, it returns the context's error.
func For(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Signal sends a wake-up on c without blocking. c should have a buffer of one, so that the signal
// also reaches a receiver that is not waiting yet.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
