// Package stopping tells a handler that its worker has been asked to stop. The handler's own
// context lasts until the grace is over.
package stopping

import "context"

type key struct{}

// With returns the context of a worker's run. Contexts with its values know when it ends.
func With(run context.Context) context.Context { return context.WithValue(run, key{}, run.Done()) }

// From returns a channel that is closed when the worker begins to stop; nil: there is no worker.
func From(ctx context.Context) <-chan struct{} {
	stop, _ := ctx.Value(key{}).(<-chan struct{})
	return stop
}
