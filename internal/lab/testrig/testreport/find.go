package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// test is a top-level test, fuzz target or example.
type test struct {
	file  string // relative to the root, with slashes
	name  string
	tiers []string
}

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|\P{Ll})`)

// findTests reads the tests of all modules below root from their source.
func findTests(root string) ([]test, error) {
	var tests []test
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || file == "." {
			return err
		}
		// The go command ignores these names.
		ignored := entry.Name() == "testdata" || strings.IndexAny(entry.Name(), "._") == 0
		if ignored && entry.IsDir() {
			return fs.SkipDir
		}
		if ignored || !strings.HasSuffix(file, "_test.go") {
			return nil
		}
		found, err := testsOfFile(root, file)
		tests = append(tests, found...)
		return err
	})
	return tests, err
}

// testsOfFile refuses a call of [tier.In] in any other place than the top of a test. Such a call
// would take the test out of .ci/run, and no tier would select it.
func testsOfFile(root, file string) ([]test, error) {
	positions := token.NewFileSet()
	parsed, err := parser.ParseFile(positions, filepath.Join(root, file), nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var tests []test
	understood := map[ast.Expr]bool{}
	for _, declaration := range parsed.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if !ok || f.Recv != nil || !testName.MatchString(f.Name.Name) || f.Name.Name == "TestMain" {
			continue
		}
		callee, tiers := declaredTiers(f)
		understood[callee] = true
		tests = append(tests, test{file, f.Name.Name, tiers})
	}
	for node := range ast.Preorder(parsed) {
		if e, ok := node.(ast.Expr); ok && memberOfTier(e) == "In" && !understood[e] {
			return nil, fmt.Errorf("%s: tier.In must be the first statement of a test, and name constants of package tier",
				positions.Position(e.Pos()))
		}
	}
	return tests, nil
}

// declaredTiers returns the tiers of a test. If a call of [tier.In] names them, it also returns the
// function expression of that call.
func declaredTiers(f *ast.FuncDecl) (callee ast.Expr, tiers []string) {
	byDefault := []string{string(tier.Default)}
	if len(f.Body.List) == 0 {
		return nil, byDefault
	}
	statement, ok := f.Body.List[0].(*ast.ExprStmt)
	if !ok {
		return nil, byDefault
	}
	call, ok := statement.X.(*ast.CallExpr)
	if !ok || memberOfTier(call.Fun) != "In" || len(call.Args) < 2 {
		return nil, byDefault
	}
	for _, argument := range call.Args[1:] {
		name := memberOfTier(argument)
		if name == "" {
			return nil, byDefault
		}
		tiers = append(tiers, strings.ToLower(name))
	}
	return call.Fun, tiers
}

// memberOfTier returns Name if e is tier.Name, and otherwise "".
func memberOfTier(e ast.Expr) string {
	selector, ok := e.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	pkg, ok := selector.X.(*ast.Ident)
	if !ok || pkg.Name != "tier" {
		return ""
	}
	return selector.Sel.Name
}
