// Effects reports Go statements that have more than one effect, or that hide an effect in the
// header of an if, switch or for statement.
//
// Usage:
//
//	effects PATH...
//
// A path is a Go file or a folder, which is searched recursively. Generated files, hidden folders
// and testdata are skipped. The exit code is 1 if a statement was reported, and 2 if a file could
// not be read.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	os.Exit(run(os.Args[1:], os.Stderr))
}

// run checks the files under roots, and returns the exit code.
func run(roots []string, out io.Writer) int {
	if len(roots) == 0 {
		fmt.Fprintln(out, "usage: effects PATH...")
		return 2
	}
	exitCode := 0
	for _, root := range roots {
		reports, err := checkTree(root)
		if err != nil {
			fmt.Fprintln(out, "effects:", err)
			return 2
		}
		for _, report := range reports {
			fmt.Fprintln(out, report)
			exitCode = 1
		}
	}
	return exitCode
}

// checkTree returns a line of the form "file:line:column: message" for each finding under root.
func checkTree(root string) ([]string, error) {
	var reports []string
	files := token.NewFileSet()
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && path != root && isSkippedFolder(entry.Name()) {
			return filepath.SkipDir
		}
		if entry.IsDir() || filepath.Ext(path) != ".go" {
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if ast.IsGenerated(file) {
			return nil
		}
		for _, found := range check(file) {
			reports = append(reports, fmt.Sprintf("%s: %s", files.Position(found.pos), found.message))
		}
		return nil
	})
	return reports, err
}

func isSkippedFolder(name string) bool {
	return name == "testdata" || strings.HasPrefix(name, ".")
}
