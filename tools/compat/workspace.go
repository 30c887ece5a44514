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

// unpromised matches the packages without a compatibility guarantee: internal packages, generated
// queries, the schema's files, examples and test-only modules.
var unpromised = regexp.MustCompile(`/internal/|^/(db/\w+db|db/schema|examples|bench|console/browsertest|sink/brokertest|tracing/sdktest)/`)

func ours(p *types.Package) bool { return p != nil && strings.HasPrefix(p.Path()+"/", module+"/") }

func public(p *types.Package) bool {
	return ours(p) && p.Name() != "main" && !unpromised.MatchString(strings.TrimPrefix(p.Path(), module)+"/")
}

// workspace is the code of all modules of a go.work file.
type workspace struct {
	packages packageSet // the public packages, the baseline's packages, and their dependencies
	borrowed []name     // see [borrowedNames]
}

// loadWorkspace loads the modules of workFile. promised lists the baseline's import paths. Those
// packages are loaded even if no public package imports them any more.
func loadWorkspace(workFile string, promised []string) (workspace, error) {
	workFile, err := filepath.Abs(workFile)
	if err != nil {
		return workspace{}, err
	}
	config := &packages.Config{
		Mode: packages.NeedName | packages.NeedModule | packages.NeedImports | packages.NeedDeps,
		Dir:  filepath.Dir(workFile), Env: append(os.Environ(), "GOWORK="+workFile),
	}
	all, err := packages.Load(config, "work")
	if err != nil {
		return workspace{}, fmt.Errorf("list the packages: %w", err)
	}
	var libraries, roots []*packages.Package
	for _, p := range all {
		isPublic := public(types.NewPackage(p.PkgPath, p.Name))
		if isPublic {
			libraries = append(libraries, p)
		}
		if isPublic || slices.Contains(promised, p.PkgPath) {
			roots = append(roots, p)
		}
	}
	// NeedDeps would type-check every dependency from source. A dependency that is listed
	// explicitly is loaded from the build cache instead.
	var paths []string
	for p := range packages.Postorder(roots) {
		paths = append(paths, p.PkgPath)
	}
	config.Mode = packages.NeedName | packages.NeedTypes
	loaded, err := packages.Load(config, paths...)
	errs := []error{err}
	set := make(packageSet)
	for _, p := range loaded {
		set[p.PkgPath] = p.Types
		if len(p.Errors) > 0 {
			errs = append(errs, p.Errors[0])
		}
	}
	if err := errors.Join(errs...); err != nil {
		return workspace{}, err
	}
	borrowed, err := borrowedNames(*config, libraries)
	return workspace{set, borrowed}, err
}
