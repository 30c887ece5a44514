package measure

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// These environment variables configure a worker in a child process.
const (
	// processAddress holds the server's connection URL. If it is set, ServeProcess runs a worker.
	processAddress = "OUTBOX_BENCH_WORKER_ADDRESS"
	// processDatabase holds the name of the database.
	processDatabase = "OUTBOX_BENCH_WORKER_DATABASE"
)

// process is a worker in a child process. Its handlers block until release is called.
type process struct {
	*exec.Cmd
	input  io.WriteCloser
	output *bufio.Scanner
}

// process starts the current executable as a worker, and waits until it is ready.
func (t *trial) process(ctx context.Context, db *Database) (*process, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &process{Cmd: exec.CommandContext(ctx, executable)}
	p.Env = append(os.Environ(), processAddress+"="+t.server.config.ConnString(), processDatabase+"="+db.Name)
	p.Stderr = os.Stderr
	p.input, err = p.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := p.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.Start(); err != nil {
		return nil, err
	}
	t.atEnd(func() error { return errors.Join(p.input.Close(), p.Wait()) })
	p.output = bufio.NewScanner(output)
	if !p.output.Scan() {
		return nil, errors.New("the worker is not ready")
	}
	return p, nil
}

func (p *process) release() error {
	_, err := fmt.Fprintln(p.input)
	return err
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
