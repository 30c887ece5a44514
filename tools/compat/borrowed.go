package main

import (
	"errors"
	"fmt"
	"go/token"
	"go/types"

	"golang.org/x/tools/go/packages"
)

// name identifies a declaration at the top level of a package.
type name struct{ path, identifier string }

// borrowedNames returns the names that a library module uses from the internal packages of another
// module. A service can upgrade one module and keep the other, so these names must stay as stable
// as public ones. The CLI is exempt, because it is built with the versions that its go.mod
// requires.
//
// libraries are the public packages, loaded with their modules and dependencies.
func borrowedNames(config packages.Config, libraries []*packages.Package) ([]name, error) {
	moduleOf := make(map[string]string) // by import path, for our packages that are not public
	var borrowers []string
	for p := range packages.Postorder(libraries) { // dependencies come first
		described := types.NewPackage(p.PkgPath, p.Name)
		if !ours(described) {
			continue
		}
		if !public(described) {
			moduleOf[p.PkgPath] = p.Module.Path
		}
		for path := range p.Imports {
			if owner, internal := moduleOf[path]; internal && owner != p.Module.Path {
				borrowers = append(borrowers, p.PkgPath)
				break
			}
		}
	}
	if len(borrowers) == 0 {
		return nil, nil
	}

	config.Mode = packages.NeedName | packages.NeedModule | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo
	loaded, err := packages.Load(&config, borrowers...)
	if err != nil {
		return nil, fmt.Errorf("load the packages that use another module's internal names: %w", err)
	}
	var names []name
	var errs []error
	for _, p := range loaded {
		if len(p.Errors) > 0 {
			errs = append(errs, p.Errors[0])
			continue
		}
		for _, object := range p.TypesInfo.Uses {
			// Fields and methods come into the baseline with their types.
			if object.Pkg() == nil || object.Parent() != object.Pkg().Scope() {
				continue
			}
			if owner, internal := moduleOf[object.Pkg().Path()]; internal && owner != p.Module.Path {
				names = append(names, name{object.Pkg().Path(), object.Name()})
			}
		}
	}
	return names, errors.Join(errs...)
}

// internalNames returns the exported names of the baseline's non-public packages. They stay in the
// baseline, because a released module may use them even if the current code does not.
func internalNames(promised packageSet) []name {
	var names []name
	for path, p := range promised {
		if public(p) {
			continue
		}
		for _, identifier := range p.Scope().Names() {
			if token.IsExported(identifier) {
				names = append(names, name{path, identifier})
			}
		}
	}
	return names
}
