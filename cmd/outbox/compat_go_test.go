package main

import (
	"cmp"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const rootModule = "github.com/outbox/outbox"

var (
	// notLibrary matches the paths of the packages that a service does not import.
	notLibrary = regexp.MustCompile(`/(internal|cmd|e2e|examples|bench|browsertest|brokertest|sdktest)(/|$)`)
	// ourName matches a name of this repository in the text of a type.
	ourName = regexp.MustCompile(regexp.QuoteMeta(rootModule) + `[\w/]*\.\w+`)
	// parameterName matches the name of a parameter or result, which a caller does not depend on.
	parameterName = regexp.MustCompile(`(\(|, )[a-z_#][\w#]* `)
	// loneResult matches a single result in parentheses, which it needs only if it has a name.
	loneResult = regexp.MustCompile(`\) \(([^(),]+)\)`)
)

// goAPI is the exported Go API of the libraries. Its names have the form "sink/kafka.Scheme" or
// "outbox.Config.Pool".
//
// apidiff cannot take its place. It needs the release's source or export data, and it reports a
// type that moves to another package as changed, even if an alias stays behind.
type goAPI struct {
	declared map[string]string     // the text of each name's type, with whole import paths
	types    map[string]types.Type // what the name of a type means, also of an alias or an internal type
}

// loadGoAPI reads the libraries from the compiler's export data.
func loadGoAPI(t *testing.T) goAPI {
	t.Helper()
	libraries := slices.DeleteFunc(goList(t, "-f={{if .GoFiles}}{{.ImportPath}}{{end}}", "work"), notLibrary.MatchString)
	exports := make(map[string]string)
	for _, line := range goList(t, append([]string{"-deps", "-export", "-f={{.ImportPath}}={{.Export}}"}, libraries...)...) {
		if importPath, file, _ := strings.Cut(line, "="); strings.HasPrefix(importPath, rootModule) {
			exports[importPath] = file
		}
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(importPath string) (io.ReadCloser, error) {
		return os.Open(exports[importPath])
	})
	api := goAPI{make(map[string]string), make(map[string]types.Type)}
	for importPath := range exports {
		p, err := compiled.Import(importPath)
		if err != nil {
			t.Fatal(err)
		}
		for _, identifier := range p.Scope().Names() {
			name := shortName(importPath + "." + identifier)
			object := p.Scope().Lookup(identifier)
			if _, isType := object.(*types.TypeName); isType {
				api.types[name] = types.Unalias(object.Type())
			}
			if object.Exported() && slices.Contains(libraries, importPath) {
				api.declare(name, object)
			}
		}
	}
	return api
}

// goList returns the lines that `go list` prints.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Stderr = t.Output()
	lines, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return strings.Split(strings.TrimSpace(string(lines)), "\n")
}

// shortName turns a name with its import path into a name of [goAPI].
func shortName(qualified string) string {
	if name, ok := strings.CutPrefix(qualified, rootModule+"/"); ok {
		return name
	}
	return path.Base(qualified)
}

func (api goAPI) declare(name string, object types.Object) {
	switch object.(type) {
	case *types.Const:
		api.declared[name] = "const " + object.Type().String()
	case *types.Var:
		api.declared[name] = "var " + object.Type().String()
	case *types.Func:
		api.declared[name] = object.Type().String()
	case *types.TypeName:
		api.declareType(name, types.Unalias(object.Type()))
	}
}

// declareType adds a type, and its fields and methods as names of their own. A struct may gain
// those. An interface may not, since users implement it, so its text lists its methods.
func (api goAPI) declareType(name string, t types.Type) {
	definition := t.Underlying().String()
	var receiver types.Type = types.NewPointer(t)
	switch underlying := t.Underlying().(type) {
	case *types.Struct:
		definition = "struct"
		for field := range underlying.Fields() {
			if field.Exported() {
				api.declared[name+"."+field.Name()] = "field " + field.Type().String()
			}
		}
	case *types.Interface:
		var methods []string
		for method := range underlying.Methods() {
			methods = append(methods, method.Name()+strings.TrimPrefix(method.Type().String(), "func"))
		}
		if underlying.IsMethodSet() { // a constraint keeps its text
			definition = "interface{" + strings.Join(methods, "; ") + "}"
		}
		receiver = t
	}
	api.declared[name] = "type " + t.String() + " " + definition

	for method := range types.NewMethodSet(receiver).Methods() {
		kind := "method "
		if types.NewMethodSet(t).Lookup(method.Obj().Pkg(), method.Obj().Name()) == nil {
			kind = "pointer method "
		}
		if method.Obj().Exported() {
			api.declared[name+"."+method.Obj().Name()] = kind + method.Type().String()
		}
	}
}

// surface returns the types of those of the sorted names that exist. It calls each of our types by
// the first of these names that means it. So a type can move, if an alias stays behind.
func (api goAPI) surface(names []string) surface {
	spelling := api.firstNames(names)
	found := make(surface)
	for _, name := range names {
		text, exists := api.declared[name]
		if !exists {
			continue
		}
		text = ourName.ReplaceAllStringFunc(text, func(qualified string) string {
			return cmp.Or(spelling[api.types[shortName(qualified)]], "undocumented")
		})
		text = parameterName.ReplaceAllString(text, "$1")
		found[name] = loneResult.ReplaceAllString(text, ") $1")
	}
	return found
}

// firstNames returns, for each type that some of the names mean, the first of those.
func (api goAPI) firstNames(names []string) map[types.Type]string {
	first := make(map[types.Type]string)
	for _, name := range names {
		if t := api.types[name]; t != nil && first[t] == "" {
			first[t] = name
		}
	}
	return first
}

// documented returns the sorted names that a release promises: those of the last release, those of
// the root package, and those that the manual and the examples show. It adds what a user reaches
// from them: the fields and methods of a type, and the types in a signature.
func (api goAPI) documented(t *testing.T, promised surface) []string {
	t.Helper()
	all := slices.Sorted(maps.Keys(api.declared))
	shown := captures(`\b([a-z]+\.[A-Z]\w*)`, manualText(t))
	queue := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		inRoot := strings.HasPrefix(name, "outbox.") && strings.Count(name, ".") == 1
		return promised[name] == "" && !inRoot && !slices.Contains(shown, path.Base(name))
	})
	spelling := api.firstNames(slices.Concat(queue, all))
	for i := 0; i < len(queue); i++ {
		var reached []string
		for _, qualified := range ourName.FindAllString(api.declared[queue[i]], -1) {
			reached = append(reached, spelling[api.types[shortName(qualified)]])
		}
		hasMembers := spelling[api.types[queue[i]]] == queue[i]
		for _, name := range all {
			isReached := slices.Contains(reached, name) || hasMembers && strings.HasPrefix(name, queue[i]+".")
			if isReached && !slices.Contains(queue, name) {
				queue = append(queue, name)
			}
		}
	}
	slices.Sort(queue)
	return queue
}

// manualText returns the README, the pages of docs/ and the examples, without their tests.
func manualText(t *testing.T) string {
	t.Helper()
	var text strings.Builder
	for _, root := range []string{"README.md", "docs", "examples"} {
		err := fs.WalkDir(os.DirFS("../.."), root, func(file string, _ fs.DirEntry, err error) error {
			if path.Ext(file) == ".md" || path.Ext(file) == ".go" && !strings.HasSuffix(file, "_test.go") {
				text.WriteString(manualPage(t, file))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return text.String()
}
