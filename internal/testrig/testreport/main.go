// Command testreport runs `go test`, prints its progress and results, and then lists the skipped
// tests.
//
// Plain `go test` reports a package as "ok" even if a missing program made it skip most tests. Only
// its verbose output has the skips, so testreport reads that as JSON and leaves out the rest.
//
// Usage:
//
//	testreport [flags and packages of go test]
//
// The exit code is that of `go test`.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
)

func main() {
	// Ctrl-C also reaches `go test`. This process keeps running to print the results so far.
	signal.Notify(make(chan os.Signal, 1), os.Interrupt)

	err := run(os.Args[1:], os.Stdout, os.Stderr)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

// run runs `go test` with args. It returns an [exec.ExitError] if that fails.
func run(args []string, stdout, stderr io.Writer) error {
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r := newReport(stdout, os.Stderr)
	done := make(chan struct{})
	go r.showProgress(done)
	readErr := r.read(events)
	close(done)
	waitErr := cmd.Wait()
	r.finish(waitErr == nil)
	return errors.Join(waitErr, readErr)
}
