package orms

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// project is a copy of this module and of examples/transactional, with an empty database.
type project struct {
	root string // the root of this repository
	dir  string
	db   *pgtest.DB
}

// newProject gives the copy a user's module path, so that the programs cannot import Outbox's
// internal packages.
func newProject(t *testing.T) *project {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	p := &project{root: root, dir: t.TempDir(), db: pgtest.EmptyDatabase(t)}
	if err := os.CopyFS(p.dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	p.write(t, transactional, documented.Read(t, "../transactional/main.go"))
	for _, name := range []string{"go.mod", "sqlc/main.go", "gorm/main.go", "bun/main.go", "ent/main.go", "txcontext/main.go"} {
		p.edit(t, name, "github.com/outbox/outbox/examples/orms", "example.com/shop")
	}
	p.run(t, "go", "mod", "edit", "-replace=github.com/outbox/outbox="+root)
	return p
}

// run returns the standard output of a program, and logs its standard error.
func (p *project) run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = p.dir
	cmd.Env = append(cmd.Environ(), "GOWORK=off", "CGO_ENABLED=0", "DATABASE_URL="+p.db.URL)
	cmd.Stderr = t.Output()
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	return string(output)
}

// edit replaces every occurrence of old in a file.
func (p *project) edit(t *testing.T, name, old, replacement string) {
	t.Helper()
	text := documented.Read(t, filepath.Join(p.dir, name))
	if !strings.Contains(text, old) {
		t.Fatalf("%s does not contain %q", name, old)
	}
	p.write(t, name, strings.ReplaceAll(text, old, replacement))
}

func (p *project) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(p.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
