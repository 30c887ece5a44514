// Package stopping tells a handler that its worker has been asked to stop. The handler's own
// context lasts until the grace is over.
package stopping

import "context"

type key struct{}

// With returns the context of a worker's run. Contexts with its values know when it ends.
func With(run context.Context) context.Context { return When(run, run) }

// When returns a context whose worker begins to stop when signal ends.
func When(ctx, signal context.Context) context.Context {
	return context.WithValue(ctx, key{}, signal)
}

// From returns a channel that is closed when the worker begins to stop; nil: there is no worker.
func From(ctx context.Context) <-chan struct{} {
	signal, ok := ctx.Value(key{}).(context.Context)
	if !ok {
		return nil
	}
	return signal.Done()
}

// Context returns a child of ctx that also ends when the worker begins to stop.
func Context(ctx context.Context) (context.Context, context.CancelFunc) {
	child, cancel := context.WithCancel(ctx)
	signal, ok := ctx.Value(key{}).(context.Context)
	if !ok {
		return child, cancel
	}
	if signal.Err() != nil {
		cancel() // AfterFunc would do it a moment later.
	}
	forget := context.AfterFunc(signal, cancel)
	return child, func() {
		forget()
		cancel()
	}
}
