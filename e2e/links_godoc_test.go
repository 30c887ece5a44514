package e2e_test

import (
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
)

var (
	exampleFile = regexp.MustCompile(`_test\.go$|examples/|testdata/`)
	godocLink   = regexp.MustCompile(`https://pkg\.go\.dev/github\.com/outbox/outbox([\w/]*)(?:#([\w.-]*\w))?`)
)

// TestDocumentedSymbols checks that the pages for users link to the API through its documentation,
// and that each such link has a target.
func TestDocumentedSymbols(t *testing.T) {
	t.Parallel()
	anchors := map[string][]string{}
	for _, page := range append(documented.Pages(t, ".."), "README.md", "CHANGELOG.md", "SECURITY.md", "deploy/README.md") {
		prose := proseOf(t, page)
		if strings.Contains(prose, "internal/") {
			t.Errorf("%s sends its reader into internal/: state the fact on the page", page)
		}
		for _, link := range markdownLink.FindAllStringSubmatch(prose, -1) {
			if strings.HasSuffix(link[1], ".go") && !exampleFile.MatchString(link[1]) {
				t.Errorf("%s links to the file %s, want a symbol on pkg.go.dev", page, link[1])
			}
		}
		for _, link := range godocLink.FindAllStringSubmatch(prose, -1) {
			folder := ".." + link[1]
			if anchors[folder] == nil {
				anchors[folder] = godocAnchors(t, folder)
			}
			if !slices.Contains(anchors[folder], link[2]) {
				t.Errorf("%s: %s has no target", page, link[0])
			}
		}
	}
	if len(anchors) < 5 {
		t.Errorf("found links to %d packages, want at least 5: godocLink misses some", len(anchors))
	}
}

// godocAnchors returns the anchors of a package's page on pkg.go.dev, including the empty one.
func godocAnchors(t *testing.T, folder string) []string {
	t.Helper()
	names, err := filepath.Glob(folder + "/*.go")
	if err != nil || len(names) == 0 {
		t.Fatalf("%s has no Go files: %v", folder, err)
	}
	anchors := []string{"", "pkg-examples"}
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(name, "_test.go") {
			for _, example := range doc.Examples(file) {
				anchors = append(anchors, "example-"+strings.Replace(example.Name, "_", ".", 1))
			}
			continue
		}
		for _, block := range new(comment.Parser).Parse(file.Doc.Text()).Content {
			heading, isHeading := block.(*comment.Heading)
			if isHeading {
				anchors = append(anchors, heading.DefaultID())
			}
		}
		ast.FileExports(file)
		anchors = append(anchors, declaredNames(file, "")...)
	}
	return anchors
}

// declaredNames returns the names that a node declares. That of a method or a field begins with the
// name of its type.
func declaredNames(node ast.Node, prefix string) (names []string) {
	add := func(prefix string, declared ...*ast.Ident) {
		for _, name := range declared {
			names = append(names, prefix+name.Name)
		}
	}
	ast.Inspect(node, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			add(receiverPrefix(node), node.Name)
		case *ast.ValueSpec:
			add(prefix, node.Names...)
		case *ast.Field:
			add(prefix, node.Names...)
		case *ast.TypeSpec:
			add(prefix, node.Name)
			names = append(names, declaredNames(node.Type, node.Name.Name+".")...)
		default:
			return true
		}
		return false
	})
	return names
}

func receiverPrefix(function *ast.FuncDecl) string {
	if function.Recv == nil {
		return ""
	}
	receiver, _, _ := strings.Cut(types.ExprString(function.Recv.List[0].Type), "[")
	return strings.TrimPrefix(receiver, "*") + "."
}
