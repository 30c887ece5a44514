package measure

import (
	"context"
	"fmt"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
)

const (
	// waitTimeout is the timeout for every wait for a worker.
	waitTimeout = 5 * time.Minute
	// checkInterval is the time between two checks in waitUntil.
	checkInterval = 200 * time.Microsecond
	// workerConnections is the size of the pool that a worker opens for Config.DatabaseURL.
	workerConnections = 4
)

// ignore is a handler that does nothing.
var ignore = outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })

// worker is an outbox.Worker under measurement, with its own pool.
type worker struct {
	*outbox.Worker
	pool       *pgxpool.Pool
	statements statementCounter
	cancel     context.CancelFunc
	ended      chan struct{}
	err        error // the result of Run, valid once ended is closed
}

// startWorker starts a worker with one subscriber for all types.
func startWorker(ctx context.Context, db *Database, handle outbox.Handler, c outbox.Config) (*worker, error) {
	return startProgram(ctx, db, c, func(w *outbox.Worker) error { return w.Subscribe(outbox.AnyType, "bench", handle) })
}

// startProgram creates a worker with newProgram, and runs it in the background until stop is
// called.
func startProgram(ctx context.Context, db *Database, c outbox.Config, subscribe func(*outbox.Worker) error) (*worker, error) {
	w, err := newProgram(ctx, db, c, subscribe)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.cancel = cancel
	go func() {
		defer close(w.ended)
		pprof.Do(running, pprof.Labels("side", "outbox"), func(ctx context.Context) { w.err = w.Run(ctx) })
	}()
	return w, nil
}

// newProgram returns a worker with its subscribers registered, but does not start it. It sets the
// pool and the logger of c.
func newProgram(ctx context.Context, db *Database, c outbox.Config, subscribe func(*outbox.Worker) error) (*worker, error) {
	w := &worker{ended: make(chan struct{})}
	config := db.Config()
	config.MaxConns = workerConnections
	config.ConnConfig.Tracer = &w.statements
	var err error
	w.pool, err = pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("start the worker: %w", err)
	}
	c.Pool = w.pool
	c.Log = zerolog.Nop()
	w.Worker, err = outbox.NewWorker(c)
	if err == nil {
		err = subscribe(w.Worker)
	}
	if err != nil {
		w.pool.Close()
		return nil, fmt.Errorf("start the worker: %w", err)
	}
	return w, nil
}

// stop shuts the worker down gracefully, closes its pool, and returns the result of Run.
func (w *worker) stop() error {
	w.cancel()
	<-w.ended
	w.pool.Close()
	return w.err
}

// waitReady waits until PostgreSQL would notify the worker of an event.
func (w *worker) waitReady(ctx context.Context) error {
	select {
	case <-w.Ready():
		return nil
	case <-w.ended:
		return fmt.Errorf("the worker has ended: %w", w.err)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// settled reports whether the worker has written the outcome of every event that it fetched.
func (w *worker) settled() bool {
	h := w.Health()
	return h.Running && h.InFlight == 0 && h.Unsettled == 0
}

// waitUntil polls done until it returns true. It fails if the worker exits or the wait times out.
func (w *worker) waitUntil(ctx context.Context, done func() bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("the worker is not done after %s", waitTimeout))
	defer cancel()
	for !done() {
		select {
		case <-w.ended:
			return fmt.Errorf("the worker has ended: %w", w.err)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(checkInterval):
		}
	}
	return nil
}

// statementCounter counts the statements of a pool and of the sessions that the worker opens.
type statementCounter struct{ n atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.n.Add(1)
	return ctx
}

func (c *statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
