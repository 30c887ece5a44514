package e2e_test

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestOneImportIsEnough finds types that the public API needs and that package outbox does not
// name. To use them, a service would import packages that are not made for it.
func TestOneImportIsEnough(t *testing.T) {
	t.Parallel()
	const module = "github.com/outbox/outbox"
	out, err := exec.CommandContext(t.Context(), "go", "-C", "..", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", ".").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	gc := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	pkg, err := gc.Import(module)
	if err != nil {
		t.Fatal(err)
	}

	s := surface{module: module, named: make(map[*types.TypeName]bool), seen: make(map[types.Type]bool)}
	scope := pkg.Scope()
	for _, name := range scope.Names() {
		if named, ok := types.Unalias(scope.Lookup(name).Type()).(*types.Named); ok && token.IsExported(name) {
			if _, isType := scope.Lookup(name).(*types.TypeName); isType {
				s.named[named.Obj()] = true
			}
		}
	}
	for _, name := range scope.Names() {
		if token.IsExported(name) {
			s.walk(name, scope.Lookup(name).Type())
		}
	}
	if len(s.seen) < 50 {
		t.Errorf("only %d types were looked at", len(s.seen))
	}
	for _, leak := range s.leaks {
		t.Error(leak)
	}
}

// surface traverses the types that are reachable from a package's public API.
type surface struct {
	module string
	named  map[*types.TypeName]bool // the types that the package declares or aliases
	seen   map[types.Type]bool
	leaks  []string
}

func (s *surface) walk(where string, t types.Type) {
	t = types.Unalias(t)
	if s.seen[t] {
		return
	}
	s.seen[t] = true
	switch t := t.(type) {
	case *types.Named:
		object := t.Origin().Obj()
		if !object.Exported() || object.Pkg() == nil || !strings.HasPrefix(object.Pkg().Path(), s.module) {
			return // The type is unexported, or from outside this module.
		}
		if !s.named[object] {
			s.leaks = append(s.leaks, where+" needs "+object.Pkg().Path()+"."+object.Name())
			return
		}
		for method := range t.Methods() {
			if method.Exported() {
				s.walk(where+"."+method.Name(), method.Type())
			}
		}
		s.walk(where, t.Underlying())
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() {
				s.walk(where+"."+field.Name(), field.Type())
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			s.walk(where+"."+method.Name(), method.Type())
		}
	case *types.Signature:
		for parameter := range t.Params().Variables() {
			s.walk(where, parameter.Type())
		}
		for result := range t.Results().Variables() {
			s.walk(where, result.Type())
		}
	case *types.Map:
		s.walk(where, t.Key())
		s.walk(where, t.Elem())
	case interface{ Elem() types.Type }: // pointers, slices, arrays and channels
		s.walk(where, t.Elem())
	}
}
