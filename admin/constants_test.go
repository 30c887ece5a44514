package admin_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/states"
)

// Package admin converts the strings of its internal packages without checking them, so each one
// needs a public constant.
func TestInternalConstantsArePublic(t *testing.T) {
	t.Parallel()
	for _, pair := range []struct{ internalFile, internalType, publicFile, publicType string }{
		{"internal/states/delivery.go", "State", "event.go", "State"},
		{"internal/delivery/outcome.go", "Answer", "event_outcome.go", "Answer"},
		{"internal/problem/problem.go", "Kind", "status_problem.go", "ProblemKind"},
		{"internal/problem/diagnose.go", "Verdict", "status_overview.go", "Verdict"},
	} {
		public := constantsOf(t, pair.publicFile, pair.publicType)
		for _, value := range constantsOf(t, pair.internalFile, pair.internalType) {
			if !slices.Contains(public, value) {
				t.Errorf("declare the %s %s in %s", pair.publicType, value, pair.publicFile)
			}
		}
	}
	if states.Limit != admin.ProblemsAtMost {
		t.Errorf("states.Limit is %d, want %d", states.Limit, admin.ProblemsAtMost)
	}
}

// constantsOf returns the literals of the constants of one type in a Go file.
func constantsOf(t *testing.T, file, typeName string) (values []string) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(parsed) {
		if spec, ok := node.(*ast.ValueSpec); ok && fmt.Sprint(spec.Type) == typeName {
			values = append(values, spec.Values[0].(*ast.BasicLit).Value)
		}
	}
	if len(values) == 0 {
		t.Fatalf("%s declares no %s", file, typeName)
	}
	return values
}
