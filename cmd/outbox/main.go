// Command outbox creates a transactional outbox, publishes events to it, and delivers them.
//
// The exit code is 0 after success or a graceful stop of `outbox run`, 1 after a failure, 2 if the
// command line or the environment is invalid, 3 if --wait times out, and 75 if `outbox run --once`
// finds another worker running. An error is one line on standard error.
//
// If the reader of standard output exits, as in `outbox events list | head -3`, the exit code is
// 141 and no error is printed. Shells report the same code for other programs.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
	_ "time/tzdata" // for --archive-zone on machines that have no time zones

	"github.com/mattn/go-colorable"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/sink/redis"
)

func main() {
	redis.Quiet()
	colorable.EnableColorsStdout(nil) // Windows shows colours only on request.
	ctx := signalContext(context.Background(), os.Stderr)
	os.Exit(runCommandLine(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
}

// duplicateSignalWindow is how long after the first signal further signals are ignored. timeout(1)
// and some supervisors signal both the process and its process group.
const duplicateSignalWindow = 500 * time.Millisecond

// signalContext returns a context that the first SIGINT, SIGTERM or SIGHUP cancels. A second signal
// exits the process immediately. Under nohup, SIGHUP stays ignored.
func signalContext(ctx context.Context, stderr io.Writer) context.Context {
	// Catch SIGPIPE, so that a write to a closed standard output fails instead of killing the
	// process. signal.Ignore has the same effect, but child processes would ignore the signal too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	go handleSignals(signals, cancel, func() {
		fmt.Fprintln(stderr, "outbox: a second signal stopped it at once; events that were being handled are delivered again")
		os.Exit(cli.ExitFailure)
	})
	return ctx
}

// handleSignals calls first on the first signal, and second on the next signal that arrives after
// duplicateSignalWindow.
func handleSignals(signals <-chan os.Signal, first, second func()) {
	<-signals
	began := time.Now()
	first()
	for range signals {
		if time.Since(began) >= duplicateSignalWindow {
			second()
			return
		}
	}
}
