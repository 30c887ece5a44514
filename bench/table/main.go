// Table measures rows of docs/performance.md, prints their medians, and can write them into that
// page. Run it in the repository's root:
//
//	go run ./bench/table [-write] [-rounds 5] [-profile cpu.prof] [ROW...]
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
	rounds  int
	write   bool
	profile string
}

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 5, "how often the sides take turns")
	flag.BoolVar(&o.write, "write", false, "write the figures into "+pageFile)
	flag.StringVar(&o.profile, "profile", "", "write a CPU profile of one row to this `file`")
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
		err := show(ctx, r, row)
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

// show measures a row and prints it. With -write, it also updates the page.
func show(ctx context.Context, r *runner, row row) error {
	fmt.Printf("\n== %s\n", row.name)
	began := time.Now()
	measured, err := r.measure(ctx, row)
	if err != nil {
		return err
	}
	fmt.Print(measured)
	lines, err := row.fill(measured)
	if err != nil {
		return err
	}
	fmt.Printf("%s\n(%s)\n", strings.Join(lines, "\n"), time.Since(began).Round(time.Second))
	if !r.write {
		return nil
	}
	machine, err := r.describe(ctx, row)
	if err != nil {
		return err
	}
	return writePage(lines, machine)
}
