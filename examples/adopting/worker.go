package main

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/asynqarchive"
)

// runWorker replaces runPoller. It runs until ctx ends. ledgerTypes are the event types that this
// release books.
func runWorker(ctx context.Context, env settings, pool *pgxpool.Pool, ledgerTypes []string) error {
	logger := outbox.SlogLogger(slog.Default().Handler())
	worker, err := outbox.NewWorker(outbox.Config{
		Pool:      pool,          // through the pooler, and shared with the handlers
		ListenURL: env.directURL, // for LISTEN and the worker's locks
		Group:     "billing",
		Log:       logger,
	})
	if err != nil {
		return err
	}
	err = subscribe(worker, env, pool, ledgerTypes)
	if err != nil {
		return err
	}

	archive := asynqarchive.Handler(pool, admin.ArchiveOptions{}, logger)
	stopCron, err := startCron(env.redisURL, asynqarchive.NewTask(), archive)
	if err != nil {
		return err
	}
	defer stopCron()

	mux := http.NewServeMux()
	mux.Handle("GET /readyz", worker.ReadyHandler())

	running, ctx := errgroup.WithContext(ctx)
	running.Go(func() error { return worker.Run(ctx) })
	running.Go(func() error { return serveHTTP(ctx, env.httpAddr, mux) })
	return running.Wait()
}

// subscribe makes a subscriber of each handler of the poller. Each subscriber has its own retries,
// so a failing mail service no longer delays the ledger.
func subscribe(worker *outbox.Worker, env settings, pool *pgxpool.Pool, ledgerTypes []string) error {
	receipts := outbox.Typed(func(ctx context.Context, _ *outbox.Event, payment transfer) error {
		return sendReceipt(ctx, env.mailURL, payment)
	})
	ledger := outbox.TypedTx(pool, func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, t transfer) error {
		return book(ctx, tx, t)
	})
	audit := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		return copyToAudit(ctx, pool, e.ID)
	})

	errs := []error{
		worker.Subscribe(paymentSucceeded, "receipts", receipts),
		worker.Subscribe("*", "audit", audit),
	}
	for _, eventType := range ledgerTypes {
		errs = append(errs, worker.Subscribe(eventType, "ledger", ledger))
	}
	return errors.Join(errs...)
}
