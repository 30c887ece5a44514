package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// module is left out of the package names in the summary.
const module = "github.com/outbox/outbox"

// event is a line of `go test -json`: see `go doc test2json`.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
}

// report prints each package when it ends, as `go test` does without -v, and collects the skips.
type report struct {
	out      io.Writer
	progress io.Writer
	verbose  bool

	mu      sync.Mutex                     // guards passed and running
	running map[string]*transcript         // by package
	skipped map[string]map[string][]string // the names of tests, by reason and package
	failed  []string                       // the names of failed packages

	// These count top-level tests.
	passed, failedTests, skippedWhole int
}

func newReport(out, progress io.Writer, verbose bool) *report {
	return &report{
		out:      out,
		progress: progress,
		verbose:  verbose,
		running:  make(map[string]*transcript),
		skipped:  make(map[string]map[string][]string),
	}
}

// read handles events until the stream ends. It prints a line that is not an event unchanged.
func (r *report) read(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadString('\n')
		var e event
		if json.Unmarshal([]byte(line), &e) == nil {
			r.handle(e)
		} else {
			fmt.Fprint(r.out, line)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
	}
}

func (r *report) handle(e event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Package == "" { // the compiler's events have no package
		fmt.Fprint(r.out, e.Output)
		return
	}
	t := r.running[e.Package]
	if t == nil {
		t = &transcript{logs: make(map[string][]string), reasons: make(map[string]string), verbose: r.verbose}
		r.running[e.Package] = t
	}
	switch {
	case e.Action == "output":
		t.add(e.Test, e.Output)
	case e.Action == "skip" && e.Test != "":
		r.addSkip(e.Package, e.Test, t.reasons[e.Test])
	case strings.Contains(e.Test, "/"): // A subtest counts with its parent.
	case e.Action == "pass" && e.Test != "":
		r.passed++
	case e.Action == "fail" && e.Test != "":
		r.failedTests++
	case e.Test != "":
	case e.Action == "skip": // The package has no tests.
		delete(r.running, e.Package)
	case e.Action == "pass" && r.verbose:
		fmt.Fprint(r.out, t)
		delete(r.running, e.Package)
	case e.Action == "pass":
		fmt.Fprint(r.out, t.lastLine())
		delete(r.running, e.Package)
	case e.Action == "fail":
		fmt.Fprint(r.out, t)
		if strings.Contains(t.String(), "SQLSTATE 53300") {
			fmt.Fprintln(r.out, "The server has run out of connections. Add TEST_FLAGS='-p 1 -parallel 2' to make.")
		}
		r.failed = append(r.failed, shortName(e.Package))
		delete(r.running, e.Package)
	}
}

func (r *report) addSkip(pkg, test, reason string) {
	if strings.HasPrefix(reason, tier.ElsewherePrefix) {
		return
	}
	if !strings.Contains(test, "/") {
		r.skippedWhole++
	}
	reason = cmp.Or(reason, "no reason given")
	if r.skipped[reason] == nil {
		r.skipped[reason] = make(map[string][]string)
	}
	tests := r.skipped[reason][pkg]
	if !slices.Contains(tests, test) { // -count repeats tests
		r.skipped[reason][pkg] = append(tests, test)
	}
}

// finish prints the output of interrupted packages, and then the summary.
func (r *report) finish(passed bool) {
	for _, pkg := range slices.Sorted(maps.Keys(r.running)) {
		fmt.Fprint(r.out, r.running[pkg])
	}
	skips := r.printSkips()
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", r.passed, r.failedTests, skips)
	if !passed {
		fmt.Fprintln(r.out, strings.Join(append([]string{"FAIL"}, r.failed...), " "))
	}
}

// printSkips lists the skipped tests and subtests, and returns their number.
func (r *report) printSkips() (n int) {
	if len(r.skipped) > 0 {
		fmt.Fprintln(r.out, "\nSkipped tests, by reason:")
	}
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		fmt.Fprintf(r.out, "  %s\n", reason)
		for _, pkg := range slices.Sorted(maps.Keys(r.skipped[reason])) {
			tests := r.skipped[reason][pkg]
			fmt.Fprintf(r.out, "      %s: %s\n", shortName(pkg), strings.Join(foldSubtests(tests), ", "))
			n += len(tests)
		}
	}
	return n
}

// foldSubtests sorts the names of tests, and replaces several subtests of one test by their number.
func foldSubtests(tests []string) (folded []string) {
	byParent := map[string][]string{}
	for _, name := range tests {
		parent, _, _ := strings.Cut(name, "/")
		byParent[parent] = append(byParent[parent], name)
	}
	for parent, names := range byParent {
		if len(names) == 1 {
			folded = append(folded, names[0])
		} else {
			folded = append(folded, fmt.Sprintf("%s (%d subtests)", parent, len(names)))
		}
	}
	slices.Sort(folded)
	return folded
}

// shortName returns a package's path relative to the repository root, as `go test` accepts it.
func shortName(pkg string) string {
	if rest, ok := strings.CutPrefix(pkg, module); ok {
		return "." + rest
	}
	return pkg
}
