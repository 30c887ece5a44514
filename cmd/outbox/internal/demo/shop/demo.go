// Package shop is the scenario of `outbox demo`. A shop updates its invoices, and publishes an
// event in each transaction. A worker delivers every event to a handler.
//
// Read demo.go first, which starts the worker. shop.go publishes and handles the events, story.go
// formats the output, and database.go creates the temporary database. office.go adds failures for
// the console to show.
package shop

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

const (
	// eventInterval leaves just enough time between two events to read a line.
	eventInterval = 400 * time.Millisecond
	// retryAfter is the first retry delay. It is much shorter than the default of a minute, so that
	// the user sees the retry.
	retryAfter = 1500 * time.Millisecond
	// drainTimeout is the time allowed, beyond the length of the demo, for starting the worker and
	// delivering the last events.
	drainTimeout = 30 * time.Second
)

// Run publishes events until length has passed or ctx is canceled, and prints each delivery.
//
// It uses a temporary database on server, or a temporary PostgreSQL if server is nil. If
// startConsole is not nil, Run calls it with the database's pool, and adds more subscribers for the
// console to show.
func Run(ctx context.Context, out io.Writer, length time.Duration, server *pgxpool.Config, startConsole func(*pgxpool.Pool) error) error {
	database, remove, err := makeDatabase(ctx, out, server)
	if err != nil {
		return err
	}
	return errors.Join(runShop(ctx, out, length, eventInterval, database, startConsole), remove())
}

func runShop(ctx context.Context, out io.Writer, length, interval time.Duration, database *pgxpool.Config, startConsole func(*pgxpool.Pool) error) error {
	if err := migrations.Up(ctx, database.ConnConfig, nil); err != nil { // creates events.outbox
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "CREATE TABLE invoices (id uuid PRIMARY KEY, status text NOT NULL)"); err != nil {
		return err
	}

	retry := outbox.Ladder(retryAfter)
	if startConsole != nil {
		retry = outbox.Ladder(retryAfter, officeRetryAfter)
		if err := startConsole(pool); err != nil {
			return err
		}
	}

	s := newShop(out, pool)
	worker, err := outbox.NewWorker(outbox.Config{
		Pool:          pool,
		Retry:         retry,
		ShutdownGrace: time.Second,
		Log:           zerolog.Nop(), // The demo reports its own failures.
	})
	if err != nil {
		return err
	}
	if err := worker.Subscribe(outbox.AnyType, "demo", outbox.Typed(s.handle)); err != nil {
		return err
	}
	if startConsole != nil {
		s.hasConsole = true
		if err := openOffice(ctx, pool, worker); err != nil {
			return err
		}
	}

	// Ctrl-C cancels ctx and closes the shop. The worker continues until the last event is handled.
	workerCtx, stopWorker := context.WithTimeout(context.WithoutCancel(ctx), length+drainTimeout)
	defer stopWorker()
	both, workerCtx := errgroup.WithContext(workerCtx)
	both.Go(func() error { return worker.Run(workerCtx) })
	both.Go(func() error {
		defer stopWorker()
		select {
		case <-worker.Ready():
		case <-workerCtx.Done():
			return workerCtx.Err()
		}
		shopCtx, closeShop := context.WithTimeout(ctx, length)
		defer closeShop()
		return s.open(workerCtx, interval, shopCtx.Done())
	})
	return both.Wait()
}
