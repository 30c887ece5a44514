package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// maxPackageLines limits the size of each package, without its tests.
const maxPackageLines = 2000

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
