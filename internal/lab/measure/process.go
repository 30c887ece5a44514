package measure

import (
	"bufio"
	"context"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/child"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// These environment variables configure a worker in a child process.
const (
	// processAddress holds the server's connection URL. If it is set, ServeProcess runs a worker.
	processAddress = "OUTBOX_BENCH_WORKER_ADDRESS"
	// processDatabase holds the name of the database.
	processDatabase = "OUTBOX_BENCH_WORKER_DATABASE"
)

// process starts a worker in a child process, and waits until it is ready. Its handlers block until
// it reads a line.
func (t *trial) process(db *Database) (*child.Process, error) {
	p, err := child.Start(processAddress+"="+t.server.config.ConnString(), processDatabase+"="+db.Name)
	if err != nil {
		return nil, err
	}
	t.atEnd(p.Stop)
	_, err = fmt.Fscanf(p.Output, "ready\n")
	if err != nil {
		return nil, fmt.Errorf("the worker is not ready: %w", err)
	}
	return p, nil
}

// ServeProcess returns immediately, unless a workload started this process as a worker. In that
// case it runs the worker until standard input closes, and exits. An executable that runs such
// workloads must call it first.
func ServeProcess() {
	address := os.Getenv(processAddress)
	if address == "" {
		return
	}
	if err := serveProcess(context.Background(), address); err != nil {
		fmt.Fprintf(os.Stderr, "worker: %v\n", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serveProcess(ctx context.Context, address string) error {
	config, err := pgsession.ParseAddress(address)
	if err != nil {
		return err
	}
	config.ConnConfig.Database = os.Getenv(processDatabase)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	released := make(chan struct{})
	w, err := startWorker(ctx, &Database{pool: pool}, outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
		<-released
		return nil
	}), outbox.Config{})
	if err != nil {
		return err
	}
	if err := w.waitReady(ctx); err != nil {
		return err
	}
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	_, _ = input.ReadByte()
	close(released)
	_, _ = input.ReadByte() // Block until the parent closes the pipe or dies.
	return w.stop()
}
