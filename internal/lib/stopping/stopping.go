// Package stopping lets a handler detect that its worker has begun to shut down. The handler's own
// context does not show that, because it stays alive until the grace period ends.
package stopping

import "context"

type key struct{}

// When returns a copy of ctx in which the end of signal means the start of the shutdown. Derived
// contexts can observe it with [From], even if they are detached from signal's cancellation.
func When(ctx, signal context.Context) context.Context {
	return context.WithValue(ctx, key{}, signal)
}

// From returns a channel that is closed when the shutdown begins, or nil if ctx does not come from
// a worker.
func From(ctx context.Context) <-chan struct{} {
	signal, ok := ctx.Value(key{}).(context.Context)
	if !ok {
		return nil
	}
	return signal.Done()
}

// AfterFunc calls f on a new goroutine when the shutdown begins, unless stop is called first.
func AfterFunc(ctx context.Context, f func()) (stop func() bool) {
	signal, ok := ctx.Value(key{}).(context.Context)
	if !ok {
		signal = context.Background()
	}
	return context.AfterFunc(signal, f)
}

// Context returns a child of ctx that also ends when the worker begins to stop.
func Context(ctx context.Context) (context.Context, context.CancelFunc) {
	child, cancel := context.WithCancel(ctx)
	select {
	case <-From(ctx):
		cancel() // AfterFunc would cancel too, but asynchronously.
	default:
	}
	unregister := AfterFunc(ctx, cancel)
	return child, func() {
		unregister()
		cancel()
	}
}
