package main

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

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
		t.Fatalf("found %d Go files below %s, want at least one: %v", len(names), root, err)
	}
	return names
}
