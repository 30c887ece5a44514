package e2e_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
)

// part says what a package may do beside its siblings.
type part struct {
	imports []string // the siblings that it may import
	noIO    bool
	noClock bool // it may neither read the clock nor start a goroutine
}

// commandPart lets a package of the binary import all shared packages, and the given commands.
func commandPart(others ...string) part {
	return part{imports: append(others, "screen", "cli", "flagtype", "help", "telemetry", "database", "complete", "view")}
}

// parts has the rules within the folders whose packages are all in one layer.
var parts = map[string]map[string]part{
	"poller/internal": {
		"partition":     {noIO: true, noClock: true},
		"cursor":        {noIO: true, noClock: true},
		"flow":          {noIO: true, noClock: true},
		"yield":         {noIO: true, noClock: true},
		"queue":         {imports: []string{"partition", "flow", "yield"}, noIO: true, noClock: true},
		"readplan":      {imports: []string{"queue"}, noIO: true, noClock: true},
		"deliver":       {imports: []string{"queue"}, noIO: true},
		"settle":        {imports: []string{"queue"}},
		"session":       {},
		"fetch":         {imports: []string{"session", "cursor", "partition", "queue", "readplan", "flow"}, noClock: true},
		"partitionlock": {imports: []string{"session", "partition"}},
		"gate":          {imports: []string{"session"}},
	},
	"cmd/outbox/internal": {
		"screen":    {},
		"cli":       {imports: []string{"screen"}},
		"flagtype":  {imports: []string{"cli"}},
		"help":      {imports: []string{"cli", "screen"}},
		"telemetry": {imports: []string{"cli"}},
		"database":  {imports: []string{"cli", "flagtype"}},
		"complete":  {imports: []string{"cli", "database", "screen"}},
		"view":      {imports: []string{"cli", "database", "flagtype", "screen"}},

		"demo/shop":       {},
		"demo/standalone": {imports: []string{"demo/shop"}},

		"catalogue":  commandPart(),
		"change":     commandPart("events", "retention"),
		"demo":       commandPart("httpserve", "demo/shop"),
		"doctor":     commandPart(),
		"events":     commandPart(),
		"httpserve":  commandPart(),
		"migrate":    commandPart(),
		"publish":    commandPart(),
		"receive":    commandPart("httpserve", "sinks"),
		"retention":  commandPart(),
		"run":        commandPart("httpserve", "sinks"),
		"scheduled":  commandPart(),
		"sinks":      commandPart(),
		"status":     commandPart(),
		"subscriber": commandPart("change", "events", "status"),
		"tail":       commandPart("events"),
	},
}

// TestLayers checks the imports of all modules against the layers in ARCHITECTURE.md, and against
// parts. Tests may import anything.
func TestLayers(t *testing.T) {
	t.Parallel()
	layers := readLayers(t)
	err := fs.WalkDir(os.DirFS(".."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entry.IsDir() && (entry.Name() == "testdata" || entry.Name()[0] == '.') {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), "../"+name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		layers.check(t, name, file)
		checkPart(t, name, file)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// layerTable maps a folder to the number of its layer. The top layer is 1.
type layerTable map[string]int

func readLayers(t *testing.T) layerTable {
	t.Helper()
	_, section, _ := strings.Cut(documented.Read(t, "../ARCHITECTURE.md"), "\n### Layers\n")
	section, _, _ = strings.Cut(section, "\n#")
	layers := layerTable{}
	for i, row := range regexp.MustCompile("(?m)^\\| (`[^|]*) \\|").FindAllStringSubmatch(section, -1) {
		for folder := range strings.SplitSeq(row[1], ", ") {
			folder = strings.Trim(folder, "`")
			if _, err := os.Stat("../" + folder); err != nil {
				t.Errorf("a layer in ARCHITECTURE.md: %v", err)
			}
			layers[folder] = i + 1
		}
	}
	return layers
}

// of returns the layer of a folder or of its nearest parent below the root, or else 0.
func (l layerTable) of(folder string) int {
	if l[folder] != 0 || !strings.Contains(folder, "/") {
		return l[folder]
	}
	return l.of(path.Dir(folder))
}

func (l layerTable) check(t *testing.T, name string, file *ast.File) {
	t.Helper()
	own := l.of(path.Dir(name))
	if own == 0 {
		t.Errorf("%s: add its folder to the layers in ARCHITECTURE.md", name)
	}
	for _, spec := range file.Imports {
		if folder, ours := importedFolder(spec); ours && l.of(folder) < own {
			t.Errorf("%s must not import %s, which is in a higher layer", name, spec.Path.Value)
		}
	}
}

func checkPart(t *testing.T, name string, file *ast.File) {
	t.Helper()
	for parent, siblings := range parts {
		pkg, inside := strings.CutPrefix(path.Dir(name), parent+"/")
		if !inside {
			continue
		}
		rules, known := siblings[pkg]
		if !known {
			t.Errorf("%s: add its package to parts", name)
		}
		for _, spec := range file.Imports {
			folder, _ := importedFolder(spec)
			sibling, isSibling := strings.CutPrefix(folder, parent+"/")
			if isSibling && !slices.Contains(rules.imports, sibling) || rules.noIO && ioImport.MatchString(spec.Path.Value) {
				t.Errorf("%s must not import %s", name, spec.Path.Value)
			}
		}
		if rules.noClock && slices.ContainsFunc(slices.Collect(ast.Preorder(file)), usesClock) {
			t.Errorf("%s must not read the clock or start a goroutine", name)
		}
	}
}

// importedFolder returns the folder of an import, if that is in this repository.
func importedFolder(spec *ast.ImportSpec) (folder string, ours bool) {
	rest, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/outbox/outbox")
	return path.Clean("." + rest), ours
}

var ioImport = regexp.MustCompile(`["/](pgx/v5|eventsdb|pgxpool|pgconn|pgsession|net|os)"$`)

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
