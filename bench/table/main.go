// Table measures rows of docs/performance.md and bench/README.md, prints their medians, and can
// write them into those pages. Run it in the repository's root:
//
//	go run ./bench/table [-write | -ref COMMIT] [-rounds 5] [-profile cpu.prof] [ROW...]
//
// The name steady selects steady-100, steady-1000 and steady-3000. Without names, all rows run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

type options struct {
	rounds           int
	write            bool
	profile          string
	length           time.Duration
	ref, bench, args string
}

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 5, "how often the sides take turns")
	flag.BoolVar(&o.write, "write", false, "write the figures into "+pageFile+" and "+detailsFile)
	flag.StringVar(&o.profile, "profile", "", "write a CPU profile of one row to this `file`")
	flag.DurationVar(&o.length, "for", 0, "shorten longer rounds to this, except those of rest, snapshot, guest and pool")
	flag.StringVar(&o.ref, "ref", "", "compare with this `commit` instead of the other libraries")
	flag.StringVar(&o.bench, "bench", "", "with -ref: instead of rows, run each tree's own benchmarks that match this `pattern`")
	flag.StringVar(&o.args, "args", "", "more `flags` for the benchmarks")
	flag.Parse()
	if err := run(o, flag.Args()); err != nil {
		fmt.Fprintf(os.Stderr, "table: %v\n", err)
		os.Exit(1)
	}
}

func run(o options, names []string) (err error) {
	rows, err := selectRows(names)
	switch {
	case err != nil:
		return err
	case o.rounds < 1:
		return fmt.Errorf("-rounds %d is less than 1", o.rounds)
	case o.profile != "" && (len(rows) != 1 || o.write):
		return errors.New("-profile takes exactly one row, and no -write: profiling changes the figures")
	case o.write && (o.ref != "" || o.args != ""):
		return errors.New("-write takes neither -ref nor -args")
	case o.bench != "" && o.ref == "":
		return errors.New("-bench needs a commit to compare with, such as REF=main")
	case o.bench != "":
		rows = []row{{name: o.bench, module: floors, pattern: o.bench}}
	}
	if _, err := os.Stat(pageFile); err != nil {
		return fmt.Errorf("run this in the repository's root: %w", err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := newRunner(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	if err := r.build(ctx, rows); err != nil {
		return err
	}
	var failed []string
	for _, row := range rows {
		fmt.Printf("\n== %s\n", row.name)
		began := time.Now()
		err := show(ctx, r, row)
		fmt.Printf("(%s)\n", time.Since(began).Round(time.Second))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", row.name, err)
			failed = append(failed, row.name)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("these rows failed: %s", strings.Join(failed, " "))
	}
	return nil
}

// show measures a row and prints it. With -write, it also updates the pages.
func show(ctx context.Context, r *runner, row row) error {
	if r.ref != "" {
		return r.compare(ctx, row)
	}
	output, err := r.measure(ctx, row, working, r.roundsOf(row))
	if err != nil {
		return err
	}
	measured := parseResults(output, false)
	fmt.Print(measured)
	lines, err := row.fill(measured)
	if err != nil {
		return err
	}
	fmt.Println(strings.Join(lines, "\n"))
	if !r.write {
		return nil
	}
	machine, err := r.describe(ctx, row)
	if err != nil {
		return err
	}
	return writePages(lines, machine)
}
