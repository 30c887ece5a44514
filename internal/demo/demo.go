// Package demo is the program behind `outbox demo`. A shop changes its invoices, and publishes an
// event in each transaction. A worker gives every event to a handler, or to a broker.
//
// Read demo.go first, which starts the worker. shop.go publishes and handles the events. story.go
// has the texts. database.go makes the temporary database. office.go adds failures for the console.
package demo

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

const (
	// retryAfter is short, so that a visitor sees the retry. By default it is a minute.
	retryAfter = 1500 * time.Millisecond
	// patience is how long the start of the worker and the last events may take.
	patience = 30 * time.Second
)

// Broker is a running broker with a consumer. The demo stops it once, and starts it again.
type Broker interface {
	// Handler publishes an event, and returns when the broker has acknowledged it.
	outbox.Handler
	// Consume starts the consumer. It calls got with the type and the data of each event, one after
	// another.
	Consume(ctx context.Context, got func(eventType string, data []byte)) error
	// Stop stops the broker, which keeps its messages.
	Stop()
	// Start starts it again, and returns when it takes events.
	Start(ctx context.Context) error
}

// Run publishes events for a while, or until ctx ends, and prints each one when its handler has it.
// It works in a temporary database on the given server; nil starts a temporary server. With a
// broker, the worker publishes the events there, and the broker's consumer gets them. opened
// starts a console on the database, and may be nil. With a console, the demo has more subscribers.
func Run(ctx context.Context, out io.Writer, length time.Duration, server *pgxpool.Config, broker Broker, opened func(*pgxpool.Pool) error) error {
	database, remove, err := makeDatabase(ctx, out, server)
	if err != nil {
		return err
	}
	return errors.Join(runShop(ctx, out, length, database, broker, opened), remove())
}

func runShop(ctx context.Context, out io.Writer, length time.Duration, database *pgxpool.Config, broker Broker, opened func(*pgxpool.Pool) error) error {
	if err := migrations.Up(ctx, database.ConnConfig, nil); err != nil { // makes the table events.outbox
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
	if opened != nil {
		retry = outbox.Ladder(retryAfter, officeRetryAfter)
		if err := opened(pool); err != nil {
			return err
		}
	}

	s := newShop(out, pool, broker)
	worker, err := outbox.NewWorker(outbox.Config{
		Pool:          pool,
		Retry:         retry,
		ShutdownGrace: time.Second,
	})
	if err != nil {
		return err
	}
	if err := worker.Subscribe(outbox.AnyType, "demo", outbox.Typed(s.handle)); err != nil {
		return err
	}
	if opened != nil {
		s.hasConsole = true
		if err := openOffice(ctx, pool, worker); err != nil {
			return err
		}
	}

	// Ctrl-C ends ctx and closes the shop. The worker goes on until the last event is handled.
	working, stopWorker := context.WithTimeout(context.WithoutCancel(ctx), length+patience)
	defer stopWorker()
	both, working := errgroup.WithContext(working)
	both.Go(func() error { return worker.Run(working) })
	both.Go(func() error {
		defer stopWorker()
		select {
		case <-worker.Ready():
		case <-working.Done():
			return working.Err()
		}
		opening, closeShop := context.WithTimeout(ctx, length)
		defer closeShop()
		return s.open(working, opening.Done())
	})
	return both.Wait()
}
