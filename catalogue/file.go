package catalogue

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/input"
)

// T is the part of *testing.T that [Test] needs. So the program does not link package testing.
type T interface {
	Helper()
	Name() string
	Fatalf(format string, args ...any)
}

// Test keeps a file that describes the events of a service. Call it in a test:
//
//	func TestCatalogue(t *testing.T) {
//		catalogue.Test(t, "events.json", OrderPlaced, OrderCancelled)
//	}
//
// It fails if the file is not what the definitions make of it. With OUTBOX_UPDATE=1 in the
// environment it writes the file. It keeps "info", so add there what others should know, such as a
// description or whom to ask.
func Test(t T, file string, definitions ...Definition) {
	t.Helper()
	if err := keep(t.Name(), file, os.Getenv("OUTBOX_UPDATE") != "", definitions); err != nil {
		t.Fatalf("%v", err)
	}
}

func keep(test, file string, update bool, definitions []Definition) error {
	service := "events"
	in := "."
	if build, ok := debug.ReadBuildInfo(); ok && build.Main.Path != "" {
		service = path.Base(majorVersion.ReplaceAllString(build.Main.Path, ""))
		in = strings.TrimSuffix(build.Path, ".test")
	}
	test, _, _ = strings.Cut(test, "/")
	command := fmt.Sprintf("\n\n\tOUTBOX_UPDATE=1 go test %s -run '^%s$'", in, test)
	now, err := New(service, definitions...)
	if err != nil {
		return err
	}
	text, err := input.ReadFile(file, MaxBytes)
	if errors.Is(err, fs.ErrNotExist) {
		if update {
			return os.WriteFile(file, now.JSON(), 0o644)
		}
		return fmt.Errorf("there is no %s yet. Write and commit it:%s", file, command)
	} else if err != nil {
		return err
	}
	before, err := Parse(text)
	if err != nil {
		return fmt.Errorf("%s: %w. Restore or delete it, then write it anew:%s", file, err, command)
	}
	now.Info = before.Info
	switch want := now.JSON(); {
	case bytes.Equal(input.Trim(text), input.Trim(want)):
		return nil
	case update:
		return os.WriteFile(file, want, 0o644)
	}
	return fmt.Errorf("%s is not what the code defines:\n%s\n\nWrite it anew, and commit it:%s", file, difference(before, now), command)
}

// majorVersion is the end of a module's path from version 2 on.
var majorVersion = regexp.MustCompile(`/v\d+$`)

// difference lists the fields that only one of the documents has, in order.
func difference(before, after *Document) string {
	was := before.lines()
	is := after.lines()
	var lines []string
	for _, line := range was {
		if _, found := slices.BinarySearch(is, line); !found {
			lines = append(lines, line+"\x00-")
		}
	}
	for _, line := range is {
		if _, found := slices.BinarySearch(was, line); !found {
			lines = append(lines, line+"\x00+")
		}
	}
	if len(lines) == 0 {
		return "  only its format differs"
	}
	slices.Sort(lines)
	for i, line := range lines {
		text, sign, _ := strings.Cut(line, "\x00")
		lines[i] = "  " + sign + " " + text
	}
	return strings.Join(lines, "\n")
}

// lines has a line for each field of each event, sorted.
func (d *Document) lines() (lines []string) {
	for _, e := range d.events() {
		for _, m := range e.versions {
			if m.Payload == nil {
				continue
			}
			for _, f := range m.Payload.fields() {
				lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s v%d about %s: %s %s %s", e.name, m.Version, e.aggregate, f, f.kind(), f.remarks())))
			}
		}
	}
	slices.Sort(lines)
	return lines
}
