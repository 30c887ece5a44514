package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/sink"
)

const (
	// brokenPatience is how long the worker may take to mark what it has delivered, once standard
	// output is gone.
	brokenPatience = 2 * time.Second
	// settledInterval is how often the program checks whether the worker has done so.
	settledInterval = 10 * time.Millisecond
)

// work runs deliver until that returns or standard output breaks. It calls ready when the worker
// is.
func work(ctx context.Context, worker *outbox.Worker, deliver func(context.Context) error, stdout *sink.Stdout, ready func()) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- deliver(ctx) }()

	var broken <-chan struct{} // only standard output can break
	if stdout != nil {
		broken = stdout.Closed()
	}
	becameReady := worker.Ready()
	for {
		select {
		case err := <-ended:
			if stdout != nil && stdout.Err() != nil { // it broke during a graceful stop
				return errors.Join(stdout.Err(), err)
			}
			return err
		case <-becameReady:
			ready()
			becameReady = nil
		case <-broken:
			stop()
			waitUntilSettled(ended, func() int { return worker.Health().Unsettled })
			return fmt.Errorf("standard output is gone; events that were not printed stay for the next run: %w", stdout.Err())
		}
	}
}

// waitUntilSettled waits until the worker has marked the printed events. The end of the worker
// would take longer, because handlers still wait for standard output.
func waitUntilSettled(ended <-chan error, unsettled func() int) {
	for began := time.Now(); unsettled() > 0 && time.Since(began) < brokenPatience; {
		select {
		case <-ended:
			return
		case <-time.After(settledInterval):
		}
	}
}

// endCutLine ends the last line of a file that the sink appends to, if an earlier run broke off in
// the middle. Otherwise the first event would continue that line.
func endCutLine(stream any) error {
	file, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return nil // a pipe has no end to look at
	}
	content, err := os.Open(file.Name()) // the stream itself is open for writing only
	if err != nil {
		return nil
	}
	defer content.Close()
	last := make([]byte, 1)
	if _, err := content.ReadAt(last, info.Size()-1); err != nil || last[0] == '\n' {
		return nil
	}
	_, err = file.WriteString("\n")
	return cli.OutputError(err)
}
