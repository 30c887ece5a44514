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
	// settleTimeout is how long the worker may take to record its deliveries after standard output
	// has broken.
	settleTimeout = 2 * time.Second
	// settlePollInterval is the interval between checks during that time.
	settlePollInterval = 10 * time.Millisecond
)

// supervise runs deliver until it returns or standard output breaks. stdout is nil if no sink
// prints.
func supervise(
	ctx context.Context,
	worker *outbox.Worker,
	deliver func(context.Context) error,
	stdout *sink.Stdout,
) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- deliver(ctx) }()

	var broken <-chan struct{}
	if stdout != nil {
		broken = stdout.Closed()
	}
	select {
	case err := <-ended:
		// Standard output may have broken during a graceful stop.
		if stdout != nil && stdout.Err() != nil {
			return errors.Join(stdout.Err(), err)
		}
		return err
	case <-broken:
		stop()
		waitUntilSettled(ended, func() int { return worker.Health().Unsettled })
		return fmt.Errorf("standard output is gone; events that were not printed stay for the next run: %w",
			stdout.Err())
	}
}

// waitUntilSettled waits until the worker has recorded the outcome of the printed events. Waiting
// for the worker to exit would take longer, because handlers are still blocked on standard output.
func waitUntilSettled(ended <-chan error, unsettled func() int) {
	for began := time.Now(); unsettled() > 0 && time.Since(began) < settleTimeout; {
		select {
		case <-ended:
			return
		case <-time.After(settlePollInterval):
		}
	}
}

// terminatePartialLine appends a newline if stream is a file that an earlier run left in the middle
// of a line. Otherwise the first event would continue that line.
func terminatePartialLine(stream any) error {
	file, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return nil
	}
	content, err := os.Open(file.Name()) // The stream itself is write-only.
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
