package outboxtest_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/migrations"
)

// tests is the file header for the page's code blocks that have no package clause.
const tests = `package shop

import (
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

`

// TestPage runs the tests of docs/testing.md with the service in testdata/shop.
func TestPage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/testing.md")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"more_test.go": tests}
	for i, piece := range strings.Split(string(page), "\n```go\n")[1:] {
		piece, _, _ = strings.Cut(piece, "\n```\n")
		switch {
		case !strings.HasPrefix(piece, "package "):
			files["more_test.go"] += piece + "\n\n"
		case strings.Contains(piece, `"testing"`):
			files["page"+strconv.Itoa(i)+"_test.go"] = piece
		default:
			files["page"+strconv.Itoa(i)+".go"] = piece
		}
	}
	script, err := migrations.Script(migrations.FormatGooseNew, 0, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	files["db/migrations/00002_outbox.sql"] = script
	files["db/migrations/00003_audit.sql"] = "-- +goose Up\n" + audit.SQL()

	folder := t.TempDir()
	if err := os.CopyFS(folder, os.DirFS("testdata/shop")); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	sources, err := filepath.Glob(filepath.Join(folder, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	args := append([]string{"test", "-count=1", "-v"}, sources...)
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if n := strings.Count(string(out), "--- PASS"); err != nil || n != 5 {
		t.Errorf("%d tests passed, %v:\n%s", n, err, out)
	}
}
