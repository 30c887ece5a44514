// Shards runs a worker for each of several databases, which it takes as arguments NAME=URL.
// examples/README.md explains how to run it.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	var workers sync.WaitGroup
	for _, arg := range os.Args[1:] {
		tenant, databaseURL, _ := strings.Cut(arg, "=")
		if databaseURL == "" {
			log.Fatal("usage: shards NAME=URL ...")
		}
		workers.Go(func() { supervise(ctx, tenant, databaseURL) })
	}
	workers.Wait()
}

// supervise restarts a tenant's worker until ctx is done.
func supervise(ctx context.Context, tenant, databaseURL string) {
	for {
		if err := runWorker(ctx, tenant, databaseURL); err != nil {
			slog.Error("worker failed", "tenant", tenant, "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(10 * time.Second):
		}
	}
}

func runWorker(ctx context.Context, tenant, databaseURL string) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	worker, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: databaseURL,
		Group:       "billing",
		Log:         outbox.SlogLogger(slog.With("tenant", tenant).Handler()),
	})
	if err != nil {
		return err
	}
	err = worker.Subscribe("InvoicePaid", "receipts", outbox.HandlerFunc(
		func(_ context.Context, e *outbox.Event) error {
			fmt.Printf("%s: event %d, public id %s\n", tenant, e.ID, e.PublicID)
			return nil
		}))
	if err != nil {
		return err
	}
	return worker.Run(ctx)
}
