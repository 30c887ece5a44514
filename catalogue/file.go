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

// T is the part of *testing.T that [Test] needs. It keeps package testing out of binaries that
// import this package.
type T interface {
	Helper()
	Name() string
	Fatalf(format string, args ...any)
}

// Test verifies that file is the current catalogue of definitions. Call it in a test:
//
//	func TestCatalogue(t *testing.T) {
//		catalogue.Test(t, "events.json", OrderPlaced, OrderCancelled)
//	}
//
// The test fails if the file is missing or out of date. With OUTBOX_UPDATE=1 in the environment,
// Test writes the file instead. It preserves the "info" object, so you can add a description or a
// contact there.
//
// The file has an AsyncAPI message with a JSON Schema for each version of each event type. List
// only the newest definition of an event type, because its lifts already cover the older versions.
func Test(t T, file string, definitions ...Definition) {
	t.Helper()
	if err := checkOrUpdate(t.Name(), file, os.Getenv("OUTBOX_UPDATE") != "", definitions); err != nil {
		t.Fatalf("%v", err)
	}
}

// checkOrUpdate implements [Test]. Its errors include the command that updates the file.
func checkOrUpdate(test, file string, update bool, definitions []Definition) error {
	service := "events"
	pkg := "."
	if build, ok := debug.ReadBuildInfo(); ok && build.Main.Path != "" {
		service = path.Base(majorVersion.ReplaceAllString(build.Main.Path, ""))
		pkg = strings.TrimSuffix(build.Path, ".test")
	}
	test, _, _ = strings.Cut(test, "/")
	command := fmt.Sprintf("\n\n\tOUTBOX_UPDATE=1 go test %s -run '^%s$'", pkg, test)

	current, err := New(service, definitions...)
	if err != nil {
		return err
	}
	text, err := input.ReadFile(file, MaxBytes)
	if errors.Is(err, fs.ErrNotExist) {
		if update {
			return os.WriteFile(file, current.JSON(), 0o644)
		}
		return fmt.Errorf("there is no %s yet. Write and commit it:%s", file, command)
	} else if err != nil {
		return err
	}

	before, err := Parse(text)
	if err != nil {
		return fmt.Errorf("%s: %w. Restore or delete it, then regenerate it:%s", file, err, command)
	}
	current.Info = before.Info
	if !update && len(before.namedFields()) == 0 {
		// Earlier releases wrote no Go types, and an upgrade alone must not fail the test.
		for _, f := range current.namedFields() {
			f.GoType = ""
		}
	}
	switch want := current.JSON(); {
	case bytes.Equal(input.Trim(text), input.Trim(want)):
		return nil
	case update:
		return os.WriteFile(file, want, 0o644)
	}
	return fmt.Errorf("%s does not match the definitions in the code:\n%s\n\nRegenerate and commit it:%s", file, difference(before, current), command)
}

// majorVersion matches the major version suffix of a module path, such as /v2.
var majorVersion = regexp.MustCompile(`/v\d+$`)

// difference returns a sorted diff of the documents' fields, with "-" or "+" before each line.
func difference(before, after *Document) string {
	oldLines := before.lines()
	newLines := after.lines()
	// The sign is appended for now, so that the lines sort by their text.
	var lines []string
	for _, line := range oldLines {
		if _, found := slices.BinarySearch(newLines, line); !found {
			lines = append(lines, line+"\x00-")
		}
	}
	for _, line := range newLines {
		if _, found := slices.BinarySearch(oldLines, line); !found {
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

// lines returns one line of description for each field of each event, sorted.
func (d *Document) lines() (lines []string) {
	for _, e := range d.events() {
		for _, m := range e.versions {
			if m.Payload == nil {
				continue
			}
			for _, f := range m.Payload.fields() {
				lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s v%d about %s: %s %s %s", e.name, m.Version, e.aggregate, f, f.kind(), f.remarks())))
			}
			for _, f := range m.namedFields() {
				lines = append(lines, fmt.Sprintf("%s v%d about %s: %s has the Go type %s", e.name, m.Version, e.aggregate, f, f.GoType))
			}
		}
	}
	slices.Sort(lines)
	return lines
}
