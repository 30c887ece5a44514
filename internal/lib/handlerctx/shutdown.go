package handlerctx

import "context"

type shutdownKey struct{}

// WithShutdown returns a copy of ctx in which the end of signal means the start of the shutdown.
// Derived contexts can observe it with [Shutdown], even if they are detached from signal's
// cancellation.
func WithShutdown(ctx, signal context.Context) context.Context {
	return context.WithValue(ctx, shutdownKey{}, signal)
}

// Shutdown returns a channel that is closed when the shutdown begins, or nil if ctx does not come
// from a worker. A handler's own context does not show that, because it stays alive until the grace
// period ends.
func Shutdown(ctx context.Context) <-chan struct{} {
	signal, ok := ctx.Value(shutdownKey{}).(context.Context)
	if !ok {
		return nil
	}
	return signal.Done()
}

// AfterShutdown calls f on a new goroutine when the shutdown begins, unless stop is called first.
func AfterShutdown(ctx context.Context, f func()) (stop func() bool) {
	signal, ok := ctx.Value(shutdownKey{}).(context.Context)
	if !ok {
		signal = context.Background()
	}
	return context.AfterFunc(signal, f)
}

// UntilShutdown returns a child of ctx that also ends when the worker begins to stop.
func UntilShutdown(ctx context.Context) (context.Context, context.CancelFunc) {
	child, cancel := context.WithCancel(ctx)
	select {
	case <-Shutdown(ctx):
		cancel() // AfterShutdown would cancel too, but asynchronously.
	default:
	}
	unregister := AfterShutdown(ctx, cancel)
	return child, func() {
		unregister()
		cancel()
	}
}
