package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

const (
	effectInHeader     = "the header hides an effect: move it to a statement of its own"
	effectInPost       = "the post statement does more than advance a variable: move it into the loop"
	untestedVariable   = "the condition tests nothing that the header declares: declare it beforehand"
	parallelAssignment = "the statement assigns several values: give each a statement of its own"
)

type finding struct {
	pos     token.Pos
	message string
}

// check applies the rules to a file. It reads only syntax, so it cannot tell whether a function
// that a condition calls has an effect.
func check(file *ast.File) []finding {
	var findings []finding
	report := func(node ast.Node, message string) {
		findings = append(findings, finding{node.Pos(), message})
	}
	checkInit := func(init ast.Stmt) {
		if init != nil && declaredBy(init) == nil {
			report(init, effectInHeader)
		}
	}

	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.IfStmt:
			checkInit(node.Init)
			declared := declaredBy(node.Init)
			if declared != nil && !mentionsAny(node.Cond, declared) {
				report(node.Init, untestedVariable)
			}
		case *ast.SwitchStmt:
			checkInit(node.Init)
		case *ast.TypeSwitchStmt:
			checkInit(node.Init)
		case *ast.ForStmt:
			checkInit(node.Init)
			if node.Post != nil && !advancesVariable(node.Post) {
				report(node.Post, effectInPost)
			}
		case *ast.AssignStmt:
			if len(node.Rhs) > 1 && !isSwap(node) && !isGotWant(node) {
				report(node, parallelAssignment)
			}
		case *ast.ValueSpec:
			if len(node.Values) > 1 {
				report(node, parallelAssignment)
			}
		}
	}
	return findings
}

// declaredBy returns the names to the left of :=, or nil for any other statement.
func declaredBy(statement ast.Stmt) []string {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok || assignment.Tok != token.DEFINE {
		return nil
	}
	return sourceOf(assignment.Lhs)
}

func mentionsAny(expression ast.Expr, names []string) bool {
	for node := range ast.Preorder(expression) {
		identifier, ok := node.(*ast.Ident)
		if ok && slices.Contains(names, identifier.Name) {
			return true
		}
	}
	return false
}

// advancesVariable reports whether a post statement changes one plain variable, as i++ and
// node = node.next do.
func advancesVariable(post ast.Stmt) bool {
	var targets []ast.Expr
	switch post := post.(type) {
	case *ast.IncDecStmt:
		targets = []ast.Expr{post.X}
	case *ast.AssignStmt:
		targets = post.Lhs
	}
	if len(targets) != 1 {
		return false
	}
	_, isVariable := targets[0].(*ast.Ident)
	return isVariable
}

// isSwap recognises a, b = b, a.
func isSwap(assignment *ast.AssignStmt) bool {
	reversed := sourceOf(assignment.Rhs)
	slices.Reverse(reversed)
	return slices.Equal(sourceOf(assignment.Lhs), reversed)
}

// isGotWant recognises the idiom of tests, got, want := f(), 1.
func isGotWant(assignment *ast.AssignStmt) bool {
	return slices.Equal(declaredBy(assignment), []string{"got", "want"})
}

func sourceOf(expressions []ast.Expr) []string {
	texts := make([]string, len(expressions))
	for i, expression := range expressions {
		texts[i] = types.ExprString(expression)
	}
	return texts
}
