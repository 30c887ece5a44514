package main

import (
	"regexp"
	"strings"
)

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
	verbose bool // keep the logs of all tests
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
		if t.verbose || strings.Contains(line, "--- FAIL: ") {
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
