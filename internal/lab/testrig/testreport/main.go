// Command testreport runs the tests of some tiers, in all modules below the current folder. It
// prints their progress and results, and ends with one report.
//
// Plain `go test` reports a package as "ok" even if a missing program made it skip most tests. Only
// its verbose output has the skips, so testreport reads that as JSON and leaves out the rest. If
// OUTBOX_TEST_NO_SKIPS is set, a top-level test that is skipped fails the run.
//
// gotestsum cannot take its place. It counts the tests of other tiers as skipped, and it drops what
// a failing package has written to stderr if test2json attributes that to a passing test.
//
// Usage:
//
//	testreport [-tier default,slow] [-in '. ./poller/...'] [-except .] [-v] [-- flags of go test]
//
// Package tier says how a test names its tier. The exit code is that of `go test`.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func main() {
	// Ctrl-C also reaches `go test`. This process keeps running to print the results so far.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)

	err := run(os.Args[1:], interrupts, os.Stdout, os.Stderr)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

// options is a parsed command line.
type options struct {
	selection
	verbose bool
	goFlags []string
}

func parseOptions(args []string) (options, error) {
	flags := flag.NewFlagSet("testreport", flag.ContinueOnError)
	tiers := flags.String("tier", string(tier.Default), "the tiers to run, separated by commas")
	in := flags.String("in", "./...", "the folders to test, such as './e2e ./poller/...'")
	except := flags.String("except", "", "the folders to leave out")
	verbose := flags.Bool("v", false, "print the logs of passing tests too")
	err := flags.Parse(args)
	return options{
		selection: selection{strings.Split(*tiers, ","), strings.Fields(*in), strings.Fields(*except)},
		verbose:   *verbose,
		goFlags:   flags.Args(),
	}, err
}

// run runs the tests that args select. It returns an [exec.ExitError] if `go test` fails.
func run(args []string, interrupts <-chan os.Signal, stdout, stderr io.Writer) error {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	all, err := findTests(".")
	if err != nil {
		return err
	}
	batches, err := o.batches(all)
	if err != nil {
		return err
	}

	r := newReport(stdout, os.Stderr, o.verbose)
	done := make(chan struct{})
	go r.showProgress(done)
	for _, b := range batches {
		if len(interrupts) > 0 {
			err = errors.Join(err, errors.New("interrupted"))
			break
		}
		err = errors.Join(err, r.follow(b.command(o), stderr))
	}
	close(done)
	if os.Getenv(installed.NoSkipsVariable) != "" && r.skippedWhole > 0 {
		err = errors.Join(err, errors.New(installed.NoSkipsVariable+" is set, but a test was skipped"))
	}
	r.finish(err == nil)
	return err
}

// follow runs `go test -json`, and adds its events to the report.
func (r *report) follow(cmd *exec.Cmd, stderr io.Writer) error {
	cmd.Stderr = stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := r.read(events)
	return errors.Join(cmd.Wait(), readErr)
}
