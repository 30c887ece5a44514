package orms

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	ormsPage      = "../../docs/recipes/orms.md"
	handlersPage  = "../../docs/handlers.md"
	transactional = "examples/transactional/main.go"
	shopFile      = "internal/shop/shop.go"
)

// failCommit fails the commit of the second invoice. A retry gets the next id. It also refuses an
// invoice whose transaction does not record a delivery.
const failCommit = `
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'commit refused'; END $$;
CREATE FUNCTION records_delivery() RETURNS boolean LANGUAGE sql AS $$
    SELECT EXISTS (SELECT FROM pg_locks JOIN pg_class ON oid = relation
        WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' AND relnamespace = 'events'::regnamespace) $$;
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON invoices INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.id = 2 OR NOT records_delivery()) EXECUTE FUNCTION refuse()`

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
		{"ORMs", 6, shopFile, "shop"},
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

				p.requireExactlyOnce(t, command, recipe.file, recipe.pkg)
			})
		}
	}
}

// requireExactlyOnce runs a program for the second time, with a handler that fails, is retried and
// is repeated. The program creates its worker in file, which belongs to package pkg.
func (p *project) requireExactlyOnce(t *testing.T, command, file, pkg string) {
	t.Helper()
	p.db.Exec(t, failCommit)
	repeat := filepath.Join(filepath.Dir(file), "repeat.go")
	p.write(t, repeat, documented.Read(t, "testdata/repeat.go"))
	p.edit(t, repeat, "package main", "package "+pkg)
	p.edit(t, file, "outbox.NewWorker(", "newRepeatingWorker(")
	withoutGenerating := command[strings.Index(command, "go run "):]
	output := p.run(t, "sh", "-c", withoutGenerating)
	const want = "first call: …commit refused…\nevents delivered: 1, …\n"
	if !documented.Shows(want, output) {
		t.Errorf("with repeated calls, the program printed:\n%s\nwant:\n%s", output, want)
	}
	requireOrders(t, p.db, 2)
}

// TestORMsThatBeginTransactions changes the handlers, so that the ORM begins a transaction: inside
// that of SubscribeSQLTx, or instead of it.
func TestORMsThatBeginTransactions(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	const subscribe = ") Subscribe("
	const unused = ") unused("
	for _, tt := range []struct{ orm, name, old, replacement, addedFile string }{
		{"gorm", "PrepareStmt", "gorm.Config{}", "gorm.Config{PrepareStmt: true}", ""},
		{
			"gorm", "Transaction", "db.Create(&Invoice{OrderID: order.ID}).Error",
			"db.Transaction(func(db *gorm.DB) error { return db.Create(&Invoice{OrderID: order.ID}).Error })", "",
		},
		{
			"ent", "UpdateOne", "SetOrderID(order.ID)",
			"SetOrderID(0).SaveX(ctx).Update().SetOrderID(order.ID)", "",
		},
		{"gorm", "CompleteSQL", subscribe, unused, "testdata/complete_gorm.go"},
		{"bun", "CompleteSQL", subscribe, unused, "testdata/complete_bun.go"},
		{"ent", "CompleteSQL", subscribe, unused, "testdata/complete_ent.go"},
	} {
		t.Run(tt.orm+"/"+tt.name, func(t *testing.T) {
			t.Parallel()
			p := newProject(t)
			if tt.orm == "ent" {
				p.run(t, "go", "tool", "ent", "generate", "./ent/ent/schema")
			}
			p.edit(t, tt.orm+"/main.go", tt.old, tt.replacement)
			if tt.addedFile != "" {
				p.write(t, tt.orm+"/added.go", documented.Read(t, tt.addedFile))
			}
			command := "go run -tags entclient ./" + tt.orm
			p.run(t, "sh", "-c", command)
			p.requireExactlyOnce(t, command, shopFile, "shop")
		})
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
	for _, block := range documented.Blocks(t, handlersPage) {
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
	grants := documented.Code(t, handlersPage)["Special cases"]["sql"]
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
