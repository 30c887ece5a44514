// Command outbox creates a transactional outbox, publishes events to it, and delivers them.
//
// Exit codes: 0 after success, also after a graceful stop of `outbox run`; 1 after a failure; 2 if
// the command line or the environment is wrong; 3 if --wait has ended before the events did; 75 if
// `outbox run --once` meets another worker. An error is one line on standard error.
//
// If the reader of standard output goes away, as in `outbox events list | head -3`, the exit code
// is 141 and there is no error. Shells report the same for other programs.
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
	"github.com/outbox/outbox/internal/worker/presence"
	"github.com/outbox/outbox/sink/redis"
)

// version is set by release builds: -ldflags "-X main.version=v1.2.3".
var version string

func main() {
	redis.Quiet()
	cli.ReleaseVersion = version
	presence.ReleaseVersion = version
	colorable.EnableColorsStdout(nil) // Windows shows them only if a program asks
	ctx := interruptible(context.Background(), os.Stderr)
	os.Exit(runCommandLine(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
}

// sameSignal is how long further signals count as the first. timeout(1) and some supervisors signal
// both the process and its group.
const sameSignal = 500 * time.Millisecond

// interruptible returns a context that ends with the first SIGINT, SIGTERM or SIGHUP. The second
// signal ends the process at once. Under nohup, SIGHUP stays ignored.
func interruptible(ctx context.Context, stderr io.Writer) context.Context {
	// Without this, SIGPIPE kills a Go program that writes to a closed standard output. Now the
	// write fails instead. signal.Ignore would do too, but child processes inherit it.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	go heed(signals, cancel, func() {
		fmt.Fprintln(stderr, "outbox: a second signal stopped it at once; events that were being handled are delivered again")
		os.Exit(cli.ExitFailure)
	})
	return ctx
}

// heed calls first at the first signal, and second at the first one after sameSignal.
func heed(signals <-chan os.Signal, first, second func()) {
	<-signals
	began := time.Now()
	first()
	for range signals {
		if time.Since(began) >= sameSignal {
			second()
			return
		}
	}
}
