package main

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"

	"golang.org/x/tools/txtar"
)

// baselinePaths returns the import paths of a baseline's packages.
func baselinePaths(text []byte) []string {
	var paths []string
	for _, f := range txtar.Parse(text).Files {
		paths = append(paths, f.Name)
	}
	return paths
}

// readBaseline type-checks the output of [writeBaseline]. Imports that are not in the baseline,
// such as third-party packages, are resolved from current.
func readBaseline(text []byte, current packageSet) (packageSet, error) {
	r := &reader{sources: make(map[string][]byte), checked: make(packageSet), current: current}
	files := txtar.Parse(text).Files
	for _, f := range files {
		r.sources[f.Name] = f.Data
	}
	for _, f := range files {
		if _, err := r.Import(f.Name); err != nil {
			return nil, err
		}
	}
	return r.checked, nil
}

// reader is the [types.Importer] of a baseline.
type reader struct {
	sources          map[string][]byte // by import path
	checked, current packageSet
}

func (r *reader) Import(path string) (*types.Package, error) {
	if p := r.checked[path]; p != nil {
		return p, nil
	}
	source, promised := r.sources[path]
	if !promised {
		if p := r.current[path]; p != nil {
			return p, nil
		}
		return nil, errors.New("the promised API uses this package, and today's does not")
	}
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	p := types.NewPackage(path, file.Name.Name)
	r.checked[path] = p
	config := &types.Config{Importer: r, IgnoreFuncBodies: true}
	return p, types.NewChecker(config, positions, p, nil).Files([]*ast.File{file})
}
