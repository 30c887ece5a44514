package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// harness lists the folders that measure. They contain nothing of the worker.
var harness = []string{"bench", "internal/lab/measure", "internal/tempdb", "internal/lab/testrig", "sink/brokertest"}

// buildRef builds the benchmarks of the older commit, with some folders from the working tree.
func (r *runner) buildRef(ctx context.Context, rows []row, current []string) error {
	tree, err := os.MkdirTemp(r.folder, "tree")
	if err != nil {
		return err
	}
	r.trees[older] = tree
	const extract = `git archive -o "$2.tar" --end-of-options "$1" && tar -xf "$2.tar" -C "$2"`
	output, err := exec.CommandContext(ctx, "sh", "-c", extract, "sh", r.ref, tree).CombinedOutput()
	if err != nil {
		return fmt.Errorf("extract commit %q: %w: %s", r.ref, err, output)
	}
	for _, folder := range current {
		if _, err := os.Stat(filepath.Join(tree, folder)); err != nil {
			// The harness imports packages that the commit has in other places.
			fmt.Printf("%s has no %s, so it runs its own benchmarks\n", r.ref, folder)
			return r.compile(ctx, rows, older)
		}
	}
	for _, folder := range current {
		target := filepath.Join(tree, folder)
		err := errors.Join(os.RemoveAll(target), os.CopyFS(target, os.DirFS(folder)))
		if err != nil {
			return err
		}
	}
	return r.compile(ctx, rows, older)
}

// compare measures a row with the older commit and the working tree in turn.
func (r *runner) compare(ctx context.Context, row row) error {
	outputs := map[side]string{}
	order := []side{older, working}
	for range r.roundsOf(row) {
		for _, s := range order {
			output, err := r.measure(ctx, row, s, 1)
			if err != nil {
				return fmt.Errorf("the %s tree: %w", s, err)
			}
			outputs[s] += output
		}
		slices.Reverse(order) // A drift of the machine must favour neither.
	}
	now := parseResults(outputs[working], row.pattern != "")
	if len(now) == 0 {
		return errors.New("no such benchmark can run here")
	}
	fmt.Print(row.comparison(r.ref, parseResults(outputs[older], row.pattern != ""), now))
	return nil
}

// comparison lists both medians and their ratio: for every unit, and then for the page's figures.
func (row row) comparison(ref string, then, now results) string {
	const format = "%10s %10s %9s  %s\n"
	var b strings.Builder
	fmt.Fprintf(&b, format, ref, "now", "now÷then", "")
	add := func(label string, then, now float64) {
		if !math.IsNaN(then) || !math.IsNaN(now) {
			fmt.Fprintf(&b, format, number(then), number(now), number(now/then), label)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(now)) {
		add(fmt.Sprintf("%s (%s; now %s)", key, then.span(key), now.span(key)), then.median(key), now.median(key))
	}
	for _, l := range row.lines {
		for column, c := range l.cells {
			if c != nil {
				add(fmt.Sprint(row.head(l), " column ", column+1), c(then), c(now))
			}
		}
	}
	return b.String()
}
