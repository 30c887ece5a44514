package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox"
)

// newRepeatingWorker replaces outbox.NewWorker in a program. Its worker calls each handler three
// times. The test's trigger fails the first call, the second succeeds, and the third is a
// duplicate.
func newRepeatingWorker(cfg outbox.Config) (*outbox.Worker, error) {
	worker, err := outbox.NewWorker(cfg)
	if err != nil {
		return nil, err
	}
	worker.Use(func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			fmt.Println("first call:", next.Handle(ctx, e))
			retry := next.Handle(ctx, e)
			duplicate := next.Handle(ctx, e)
			return errors.Join(retry, duplicate)
		})
	})
	return worker, nil
}
