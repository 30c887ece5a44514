package main

import (
	"errors"
	"fmt"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

const module = "github.com/outbox/outbox"

// packageSet holds packages by import path.
type packageSet map[string]*types.Package

// unpromised matches internal packages, generated queries, and the modules that only test others.
var unpromised = regexp.MustCompile(`/internal/|^/(db/\w+db|bench|console/browsertest|sink/brokertest|tracing/sdktest)/`)

func ours(p *types.Package) bool { return p != nil && strings.HasPrefix(p.Path()+"/", module+"/") }

func public(p *types.Package) bool {
	return ours(p) && p.Name() != "main" && !unpromised.MatchString(strings.TrimPrefix(p.Path(), module)+"/")
}

// loadWorkspace returns the packages of all modules of a go.work file, and their dependencies.
func loadWorkspace(workFile string) (packageSet, error) {
	workFile, err := filepath.Abs(workFile)
	if err != nil {
		return nil, err
	}
	config := &packages.Config{
		Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps,
		Dir:  filepath.Dir(workFile), Env: append(os.Environ(), "GOWORK="+workFile),
	}
	roots, err := packages.Load(config, "work")
	if err != nil {
		return nil, fmt.Errorf("list the packages: %w", err)
	}
	roots = slices.DeleteFunc(roots, func(p *packages.Package) bool { return !public(types.NewPackage(p.PkgPath, p.Name)) })
	// With NeedDeps, every dependency would be checked from source. Asked for by name, each comes
	// from the build cache.
	var paths []string
	for p := range packages.Postorder(roots) {
		paths = append(paths, p.PkgPath)
	}
	config.Mode = packages.NeedName | packages.NeedTypes
	loaded, err := packages.Load(config, paths...)
	errs, set := []error{err}, make(packageSet)
	for _, p := range loaded {
		set[p.PkgPath] = p.Types
		if len(p.Errors) > 0 {
			errs = append(errs, p.Errors[0])
		}
	}
	return set, errors.Join(errs...)
}
