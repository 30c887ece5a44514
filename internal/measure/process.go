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
	"github.com/outbox/outbox/internal/pgsession"
)

const (
	// processAddress makes a program that calls ServeProcess a worker on that server.
	processAddress = "OUTBOX_BENCH_WORKER_ADDRESS"
	// processDatabase names its database.
	processDatabase = "OUTBOX_BENCH_WORKER_DATABASE"
)

// process is a worker in a process of its own. Its handlers wait until release is called.
type process struct {
	*exec.Cmd
	input io.WriteCloser
}

// process starts this program again, as a worker, and waits until it is ready.
func (t *trial) process(ctx context.Context, db *Database) (*process, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &process{Cmd: exec.CommandContext(ctx, executable)}
	p.Env = append(os.Environ(), processAddress+"="+t.server.config.ConnString(), processDatabase+"="+db.Name)
	p.Stderr = os.Stderr
	if p.input, err = p.StdinPipe(); err != nil {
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
	if !bufio.NewScanner(output).Scan() {
		return nil, errors.New("the worker is not ready")
	}
	return p, nil
}

func (p *process) release() error {
	_, err := fmt.Fprintln(p.input)
	return err
}

// ServeProcess returns at once, unless a workload has started this program as a worker. Then it
// works until standard input ends, and exits. A program that runs such workloads calls it first.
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
	}), nil)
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
	_, _ = input.ReadByte() // the end, also if the other process has died
	return w.stop()
}
