package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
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

	mu      sync.Mutex                     // guards passed and running
	passed  int                            // the number of tests, without subtests
	running map[string]*transcript         // by package
	skipped map[string]map[string][]string // the names of tests, by reason and package
	failed  []string                       // the names of failed packages
}

func newReport(out, progress io.Writer) *report {
	return &report{
		out:      out,
		progress: progress,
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
		t = &transcript{logs: make(map[string][]string), reasons: make(map[string]string)}
		r.running[e.Package] = t
	}
	switch {
	case e.Action == "output":
		t.add(e.Test, e.Output)
	case e.Action == "skip" && e.Test != "":
		r.addSkip(e.Package, e.Test, t.reasons[e.Test])
	case e.Test != "":
		if e.Action == "pass" && !strings.Contains(e.Test, "/") {
			r.passed++
		}
	case e.Action == "skip": // The package has no tests.
		delete(r.running, e.Package)
	case e.Action == "pass":
		fmt.Fprint(r.out, t.lastLine())
		delete(r.running, e.Package)
	case e.Action == "fail":
		fmt.Fprint(r.out, t)
		r.failed = append(r.failed, shortName(e.Package))
		delete(r.running, e.Package)
	}
}

func (r *report) addSkip(pkg, test, reason string) {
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
	switch {
	case len(r.skipped) > 0:
		r.printSkips()
	case passed:
		fmt.Fprintln(r.out, "No test was skipped.")
	}
	if !passed {
		fmt.Fprintln(r.out, strings.Join(append([]string{"FAIL"}, r.failed...), " "))
	}
}

func (r *report) printSkips() {
	fmt.Fprintln(r.out, "\nSkipped tests, by reason:")
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		fmt.Fprintf(r.out, "  %s\n", reason)
		for _, pkg := range slices.Sorted(maps.Keys(r.skipped[reason])) {
			tests := slices.Sorted(slices.Values(r.skipped[reason][pkg]))
			fmt.Fprintf(r.out, "      %s: %s\n", shortName(pkg), strings.Join(tests, ", "))
		}
	}
}

// shortName returns a package's path relative to the repository root, as `go test` accepts it.
func shortName(pkg string) string {
	if rest, ok := strings.CutPrefix(pkg, module); ok {
		return "." + rest
	}
	return pkg
}

var (
	// progressLine matches the lines that only verbose output has.
	progressLine = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT|NAME|ATTR) |PASS\n)`)
	resultLine   = regexp.MustCompile(`^ *--- (PASS|SKIP|FAIL): `)
	// logStart matches the position with which t.Log, t.Error and t.Skip begin a message.
	logStart = regexp.MustCompile(`^ {4}\S+:\d+: `)
)

// logIndent is the prefix of the continuation lines of a log message.
const logIndent = "        "

// transcript turns the verbose output of a package into what `go test` prints without -v.
//
// It keeps a test's log only if the test fails. It always keeps direct writes to stdout or stderr,
// such as a panic or a race report, because test2json attributes them to the test that printed
// last, which may pass.
type transcript struct {
	lines   []string
	logs    map[string][]string // the log lines of each running test
	reasons map[string]string   // the first line of each test's last message
	partial string              // the start of a long line that test2json has split
	inLog   bool                // the previous line was part of a message
}

func (t *transcript) add(test, output string) {
	line := t.partial + output
	if !strings.HasSuffix(line, "\n") {
		t.partial = line
		return
	}
	t.partial = ""

	startsLog := test != "" && logStart.MatchString(line)
	continuesLog := t.inLog && strings.HasPrefix(line, logIndent)
	t.inLog = startsLog || continuesLog
	switch {
	case startsLog:
		t.logs[test] = append(t.logs[test], line)
		t.reasons[test] = strings.TrimSpace(logStart.ReplaceAllString(line, ""))
	case continuesLog:
		t.logs[test] = append(t.logs[test], line)
	case resultLine.MatchString(line):
		if strings.Contains(line, "--- FAIL: ") {
			t.lines = append(t.lines, line)
			t.lines = append(t.lines, t.logs[test]...)
		}
		delete(t.logs, test)
	case !progressLine.MatchString(line):
		t.lines = append(t.lines, line)
	}
}

// lastLine returns the line with which `go test` ends a package, such as "ok …".
func (t *transcript) lastLine() string {
	if len(t.lines) == 0 {
		return ""
	}
	return t.lines[len(t.lines)-1]
}

func (t *transcript) String() string { return strings.Join(t.lines, "") + t.partial }
