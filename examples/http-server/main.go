// This program runs a worker alongside an HTTP server, and stops both without interrupting a
// request or a handler. examples/README.md explains how to run it.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

type Order struct {
	ID string `json:"id"`
}

var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	if err := run(ctx, os.Getenv("DATABASE_URL")); err != nil {
		log.Fatal(err)
	}
	log.Print("stopped cleanly")
}

func run(ctx context.Context, databaseURL string) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()

	worker, err := outbox.NewWorker(outbox.Config{
		Pool:          pool,
		Group:         "shop",
		ShutdownGrace: 10 * time.Second,
		ArchiveAt:     "04:00", // UTC
		Retention:     30 * 24 * time.Hour,
		Log:           outbox.SlogLogger(slog.Default().Handler()),
	})
	if err != nil {
		return err
	}
	if err := OrderPlaced.SubscribeTx(worker, "receipts", pool, writeReceipt); err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("POST /orders/{id}", placeOrder(pool))
	mux.Handle("GET /livez", worker.LiveHandler())
	mux.Handle("GET /readyz", worker.ReadyHandler())

	// The signal does not cancel the worker's context, so the worker outlives the server.
	workerCtx, stopWorker := context.WithCancel(context.WithoutCancel(ctx))
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return worker.Run(workerCtx) })
	tasks.Go(func() error {
		defer log.Print("waiting for the worker to stop")
		defer stopWorker()
		select {
		case <-worker.Ready():
			return serve(ctx, mux)
		case <-ctx.Done():
			return nil
		}
	})
	return tasks.Wait()
}

// serve accepts requests until ctx is done, and then waits for the requests in progress.
func serve(ctx context.Context, handler http.Handler) error {
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "127.0.0.1:8080"))
	if err != nil {
		return err
	}
	log.Printf("serving on %s", listener.Addr())
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return errors.Join(err, server.Close())
	case <-ctx.Done():
	}

	log.Print("waiting for requests to finish")
	shutdownCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := server.Shutdown(shutdownCtx); err != nil {
		return errors.Join(err, server.Close())
	}
	return nil
}

func placeOrder(pool *pgxpool.Pool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		order := Order{ID: r.PathValue("id")}
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "INSERT INTO orders VALUES ($1)", order.ID); err != nil {
				return err
			}
			_, err := outbox.Publish(ctx, tx, OrderPlaced.Message(order.ID, order))
			return err
		})
		if err != nil {
			log.Printf("place order: %v", err)
			http.Error(w, "could not place the order", http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusCreated)
	}
}

func writeReceipt(ctx context.Context, tx pgx.Tx, _ *outbox.Event, order Order) error {
	log.Printf("writing the receipt for order %q", order.ID)
	_, err := tx.Exec(ctx, "INSERT INTO receipts VALUES ($1)", order.ID)
	return err
}
