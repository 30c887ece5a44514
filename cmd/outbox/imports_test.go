package main

import (
	"bytes"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// maxPackageLines limits the size of each package, without its tests.
const maxPackageLines = 2000

// sharedPackages may be imported by every command package. The values list the packages of
// internal/ that each may import itself.
var sharedPackages = map[string][]string{
	"screen":    {},
	"cli":       {"screen"},
	"flagtype":  {"cli"},
	"help":      {"cli", "screen"},
	"telemetry": {"cli"},
	"database":  {"cli", "flagtype"},
	"complete":  {"cli", "database", "screen"},
	"view":      {"cli", "database", "flagtype", "screen"},
}

// commandPackages implement commands. The values list the other command packages that each may
// import.
var commandPackages = map[string][]string{
	"catalogue":  {},
	"demo":       {"httpserve", "sinks"},
	"doctor":     {},
	"events":     {"retention"},
	"httpserve":  {},
	"migrate":    {},
	"publish":    {},
	"receive":    {"httpserve", "sinks"},
	"retention":  {},
	"run":        {"httpserve", "sinks"},
	"scheduled":  {},
	"sinks":      {},
	"status":     {},
	"subscriber": {"events", "status"},
	"tail":       {"events"},
}

func TestPackageImports(t *testing.T) {
	t.Parallel()
	for _, name := range sourceFiles(t, "internal") {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}

		allowed, isCommand := commandPackages[file.Name.Name]
		if !isCommand {
			allowed = sharedPackages[file.Name.Name]
		}
		if allowed == nil {
			t.Errorf("%s: add its package to commandPackages or sharedPackages", name)
			continue
		}

		for _, spec := range file.Imports {
			_, imported, isInternal := strings.Cut(strings.Trim(spec.Path.Value, `"`), "/cmd/outbox/internal/")
			_, isShared := sharedPackages[imported]
			if !isInternal || isCommand && isShared {
				continue
			}
			if !slices.Contains(allowed, imported) {
				t.Errorf("%s must not import package %s", name, imported)
			}
		}
	}
}

func TestPackageSizes(t *testing.T) {
	t.Parallel()
	sizes := make(map[string]int)
	for _, name := range sourceFiles(t, ".") {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		sizes[filepath.Dir(name)] += bytes.Count(source, []byte("\n"))
	}

	for folder, size := range sizes {
		if size > maxPackageLines {
			t.Errorf("%s has %d lines, and the limit is %d: split it by job", folder, size, maxPackageLines)
		}
	}
}

// sourceFiles returns the Go files below root, without tests.
func sourceFiles(t *testing.T, root string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			names = append(names, name)
		}
		return err
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("%d files, %v", len(names), err)
	}
	return names
}
