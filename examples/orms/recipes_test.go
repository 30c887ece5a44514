package orms

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/testrig/documented"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/internal/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	ormsPage        = "../../docs/recipes/orms.md"
	exactlyOncePage = "../../docs/exactly-once.md"
	transactional   = "examples/transactional/main.go"
)

// failCommit fails the commit of the second invoice. A retry gets the next id.
const failCommit = `
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'commit refused'; END $$;
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON invoices INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.id = 2) EXECUTE FUNCTION refuse()`

// TestDocumentedRecipes runs each documented command, and then runs its program again with a
// handler that fails, is retried and is repeated.
func TestDocumentedRecipes(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	for _, recipe := range []struct {
		heading   string
		commands  int
		file, pkg string // where the worker is created
	}{
		{"ORMs", 5, "internal/shop/shop.go", "shop"},
		{"Run an example", 1, transactional, "main"},
	} {
		section := documented.Code(t, "../README.md")[recipe.heading]
		if got := strings.Count(section[""], "go run "); got != recipe.commands {
			t.Fatalf("%q runs %d programs, want %d", recipe.heading, got, recipe.commands)
		}
		for command := range strings.SplitSeq(strings.TrimSpace(section[""]), "\n") {
			t.Run(filepath.Base(command), func(t *testing.T) {
				t.Parallel()
				p := newProject(t)
				output := p.run(t, "sh", "-c", command)
				if output != section["text"] {
					t.Errorf("the program printed:\n%s\nthe page shows:\n%s", output, section["text"])
				}
				requireOrders(t, p.db, 1)

				p.db.Exec(t, failCommit)
				repeat := filepath.Join(filepath.Dir(recipe.file), "repeat.go")
				p.write(t, repeat, documented.Read(t, "testdata/repeat.go"))
				p.edit(t, repeat, "package main", "package "+recipe.pkg)
				p.edit(t, recipe.file, "outbox.NewWorker(", "newRepeatingWorker(")
				withoutGenerating := command[strings.Index(command, "go run "):]
				output = p.run(t, "sh", "-c", withoutGenerating)
				const want = "first call: …commit refused…\nevents delivered: 1, …\n"
				if !documented.Shows(want, output) {
					t.Errorf("with repeated calls, the program printed:\n%s\nwant:\n%s", output, want)
				}
				requireOrders(t, p.db, 2)
			})
		}
	}
}

func TestDocumentedExcerpts(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	for _, block := range documented.Blocks(t, ormsPage) {
		if block.Language == "go" || block.Language == "sql" {
			documented.CheckExcerpt(t, block.Text, "*/*."+block.Language)
		}
	}
	for _, block := range documented.Blocks(t, exactlyOncePage) {
		if strings.Contains(block.Text, "createInvoice") {
			documented.CheckExcerpt(t, block.Text, "../transactional/main.go")
		}
	}
}

// TestSqlcOutput checks that sqlc generates the committed package from Outbox's current schema.
func TestSqlcOutput(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	script, err := migrations.Script(migrations.FormatPlain, 0, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	p := newProject(t)
	p.write(t, "sqlc/outbox.sql", script)
	config := filepath.Join(p.dir, "sqlc/sqlc.yaml")
	p.run(t, "go", "-C", p.root, "tool", "-modfile=tools/go.mod", "sqlc", "diff", "-f", config)
}

// TestDocumentedGrant runs a handler's transaction as a role that has only the page's grants on
// schema events.
func TestDocumentedGrant(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	grants := documented.Code(t, exactlyOncePage)["Grant the privilege"]["sql"]
	p := newProject(t)
	p.db = pgtest.Database(t)
	role, _ := p.db.AsRole(t)
	p.db.Exec(t, strings.ReplaceAll(grants, "billing_app", role))
	p.db.Exec(t, "CREATE TABLE invoices (order_id BIGINT); GRANT INSERT ON invoices TO "+role)

	const complete = "if err := outbox.Complete("
	setRole := fmt.Sprintf("if _, err := tx.Exec(ctx, %q); err != nil { return err }\n", "SET LOCAL ROLE "+role)
	p.edit(t, transactional, complete, setRole+complete)
	t.Log(p.run(t, "go", "run", "./examples/transactional"))
	requireOrders(t, p.db, 1)
}

// requireOrders checks that each committed order has one event and one invoice, and that the events
// of the other orders were inserted and rolled back.
func requireOrders(t *testing.T, db *pgtest.DB, committed int) {
	t.Helper()
	for query, want := range map[string]int{
		"SELECT count(*) FROM orders":                   committed,
		"SELECT count(*) FROM invoices":                 committed,
		"SELECT count(DISTINCT order_id) FROM invoices": committed,
		"SELECT count(*) FROM events.outbox":            committed,
		"SELECT last_value FROM events.outbox_id_seq":   2 * committed,
	} {
		var got int
		if err := db.Pool.QueryRow(t.Context(), query).Scan(&got); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		if got != want {
			t.Errorf("%s: got %d, want %d", query, got, want)
		}
	}
}
