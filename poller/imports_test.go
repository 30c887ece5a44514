package poller

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// stages lists the dependencies that each package under internal/ is allowed to have.
var stages = map[string]struct {
	imports  []string // the other stages that it may import
	database bool     // it may do I/O
	clock    bool     // it may read the clock and start goroutines
}{
	"partition":     {},
	"cursor":        {},
	"flow":          {},
	"queue":         {imports: []string{"partition", "flow"}},
	"readplan":      {imports: []string{"queue"}},
	"deliver":       {imports: []string{"queue"}, clock: true},
	"settle":        {imports: []string{"queue"}, database: true, clock: true},
	"session":       {database: true, clock: true},
	"fetch":         {imports: []string{"session", "cursor", "partition", "queue", "readplan", "flow"}, database: true},
	"partitionlock": {imports: []string{"session", "partition"}, database: true, clock: true},
	"gate":          {imports: []string{"session"}, database: true, clock: true},
}

func TestStagesKeepApart(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("internal/*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		allowed, known := stages[file.Name.Name]
		if !known {
			t.Errorf("%s: add its package to stages", name)
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			io := strings.HasSuffix(imported, "pgx/v5") ||
				slices.Contains([]string{"eventsdb", "pgxpool", "pgconn", "pgsession", "net", "os"}, path.Base(imported))
			forbiddenStage := strings.Contains(imported, "/poller") &&
				!slices.Contains(allowed.imports, path.Base(imported))
			if (io && !allowed.database) || forbiddenStage {
				t.Errorf("%s must not import %s", name, imported)
			}
		}
		if !allowed.clock && slices.ContainsFunc(slices.Collect(ast.Preorder(file)), usesClock) {
			t.Errorf("%s must not read the clock or start a goroutine", name)
		}
	}
}

// usesClock reports whether n reads the clock, sets a timer or starts a goroutine.
func usesClock(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.GoStmt:
		return true
	case *ast.SelectorExpr:
		pkg, ok := n.X.(*ast.Ident)
		clocks := []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}
		return ok && pkg.Name == "time" && slices.Contains(clocks, n.Sel.Name)
	}
	return false
}
