// Package batch lets ordinary code share round trips. [Do] runs functions as coroutines, each of
// which pauses at its next statement. Once all have paused, their statements go to the server
// together. So the functions take as many round trips as the longest of them, and use the queries
// of sqlc as they are.
//
// Only statements that reach [Query] pause. On any other database handle, such as a service's own
// wrapper, the functions simply run one after the other.
package batch

import (
	"cmp"
	"context"
	"errors"
	"iter"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// Step is one of the functions that share round trips. It must pass its own context to its queries,
// and to no other goroutine that queries. Steps take turns, so they need no locks.
type Step func(context.Context) error

// Into returns a step that stores the result of read.
func Into[T any](result *T, read func(context.Context) (T, error)) Step {
	return func(ctx context.Context) (err error) {
		*result, err = read(ctx)
		return err
	}
}

// With is [Into] for a function with an argument.
func With[T, A any](result *T, read func(context.Context, A) (T, error), arg A) Step {
	return Into(result, func(ctx context.Context) (T, error) { return read(ctx, arg) })
}

// Named returns a step that prefixes the error of step with what it does.
func Named(what string, step Step) Step {
	return func(ctx context.Context) (err error) {
		defer errtext.Wrap(&err, what)
		return step(ctx)
	}
}

// Do runs steps in shared round trips, in which their statements keep the order of steps. It
// returns the error of the first step that fails, and stops the steps after that one. A step may
// call Do again. It may begin a transaction only if it is alone.
func Do(ctx context.Context, steps ...Step) error {
	return Each(ctx, steps, func(ctx context.Context, step Step) error { return step(ctx) })
}

// Each is [Do] with one step for each item.
func Each[T any](ctx context.Context, items []T, step func(context.Context, T) error) error {
	errs := make([]error, len(items))
	resumes := make([]func() ([]*statement, bool), len(items))
	for i, item := range items {
		resume, stop := iter.Pull(func(pause func([]*statement) bool) {
			errs[i] = step(context.WithValue(ctx, pauseKey{}, pause), item)
		})
		defer stop()
		resumes[i] = resume
	}

	var failure error
	for {
		var waiting []*statement
		for i, resume := range resumes {
			statements, _ := resume()
			waiting = append(waiting, statements...)
			// If the transaction is aborted, a later step has the cause.
			if errs[i] != nil && errtext.SQLState(errs[i]) != errtext.InFailedTransaction {
				failure = errs[i]
				resumes = resumes[:i]
				break
			}
		}
		if len(waiting) == 0 {
			return cmp.Or(failure, cmp.Or(errs...))
		}
		if err := submit(ctx, waiting); err != nil {
			return cmp.Or(failure, err)
		}
	}
}

type pauseKey struct{}

// InStep reports whether ctx belongs to a step.
func InStep(ctx context.Context) bool { return ctx.Value(pauseKey{}) != nil }

// ErrStopped is what the queries of a step return after an earlier step has failed.
var ErrStopped = errors.New("an earlier step has failed")

// submit passes statements to the enclosing [Each], or sends them if there is none. Some of them
// may be left unanswered.
func submit(ctx context.Context, statements []*statement) error {
	pause, nested := ctx.Value(pauseKey{}).(func([]*statement) bool)
	if !nested {
		send(statements)
		return nil
	}
	resumed := pause(statements)
	if !resumed {
		return ErrStopped
	}
	return nil
}
