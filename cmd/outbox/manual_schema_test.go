//go:build unix

package main

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestDocumentedMigrations creates, rolls back and upgrades a schema as docs/schema.md and
// docs/upgrading.md describe, and compares the output with their samples.
func TestDocumentedMigrations(t *testing.T) {
	t.Parallel()
	w := newWalkthrough(t, pgtest.Database(t))
	// follow runs a section in which each command is followed by its sample output.
	follow := func(page, heading string) {
		t.Helper()
		found := false
		blocks := documented.Blocks(t, "../../"+page)
		for i, sample := range blocks {
			if sample.Heading != heading || sample.Language != "text" {
				continue
			}
			found = true
			command := blocks[i-1].Text
			out, err := w.command(command).CombinedOutput()
			if err != nil || !documented.Shows(sample.Text, string(out)) {
				t.Fatalf("%s: %serror: %v\ngot:\n%swant:\n%s", page, command, err, out, sample.Text)
			}
		}
		if !found {
			t.Fatalf("%s has no sample output under %q", page, heading)
		}
	}

	w.db.Exec(t, "DROP SCHEMA events CASCADE")
	follow("docs/schema.md", "Create the schema")
	follow("docs/upgrading.md", "Special cases") // rolls the schema back
	follow("docs/upgrading.md", "The ordinary upgrade")
}
