package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func TestDocumentedNeonAndSupabase(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	program := buildExample(t, "neon")
	for name, directURL := range map[string]func(*testing.T, *pgtest.DB) string{
		"direct connection": func(_ *testing.T, db *pgtest.DB) string { return db.URL },
		"session pooler": func(t *testing.T, db *pgtest.DB) string {
			return db.PgBouncer(t, "pool_mode = session", "default_pool_size = 6").URL
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := pgtest.Database(t)
			pooler := db.PgBouncer(t, "pool_mode = transaction")
			shop := startRecipe(t, program, "DATABASE_URL="+pooler.URL, "DIRECT_URL="+directURL(t, db))
			shop.prints("… receipt for order/42: 4200")
			eventually(t, db.Pool, 1, "published_at IS NOT NULL")
			shop.terminate()
			shop.exitsWith(0)
		})
	}
	t.Run("transaction pooler as the direct address", func(t *testing.T) {
		pooler := pgtest.Database(t).PgBouncer(t, "pool_mode = transaction")
		shop := startRecipe(t, program, "DATABASE_URL="+pooler.URL, "DIRECT_URL="+pooler.URL)
		shop.exitsWith(1)
		blocks := documented.Blocks(t, "../docs/connections.md")
		refusal := slices.IndexFunc(blocks, func(b documented.Block) bool { return b.Language == "text" })
		if refusal < 0 {
			t.Fatal("the page does not show the refusal")
		}
		shop.prints(blocks[refusal].Text)
	})
}

func TestDocumentedEventVersions(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	page := recipeBlocks(t, "catalogue.md")
	readme := exampleBlocks(t, "Event versions")
	db := pgtest.Database(t)
	shop := startRecipe(t, buildExample(t, "event-versions", page["go"][0]), "DATABASE_URL="+db.URL)
	shop.exitsWith(0)
	shop.printsInAnyOrder(readme["text"][0])
	waitForResult(t, db, readme["sql"][0], readme["text"][1])

	rolledBack := outbox.Define[struct{ Euros int }]("OrderPlaced", "order")
	_, err := rolledBack.Decode(&outbox.Event{Type: "OrderPlaced", Version: 2})
	if err == nil || !documented.Shows(page["text"][0], err.Error()) {
		t.Errorf("error after a rollback: %v", err)
	}
}

func TestDocumentedTenantsInOneDatabase(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	page := recipeBlocks(t, "recipes/tenants.md")
	db := pgtest.Database(t)
	role, asRole := db.AsWorker(t)
	const schema = "../examples/tenants/schema.sql"
	documented.CheckExcerpt(t, page["sql"][0], schema)
	db.Exec(t, documented.Read(t, schema))
	db.Exec(t, "ALTER TABLE ledger OWNER TO "+role)
	// Without row-level security, this row would be part of both balances.
	db.Exec(t, "INSERT INTO ledger VALUES ('initech', 1000)")
	billing := startRecipe(t, buildExample(t, "tenants", page["go"][:2]...), "DATABASE_URL="+asRole.URL)
	billing.exitsWith(0)
	billing.printsInAnyOrder(exampleBlocks(t, "Tenants")["text"][0])
	waitForResult(t, db, "SELECT count(*) FROM ledger", "3")
}

func TestDocumentedDatabasePerTenant(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	readme := exampleBlocks(t, "Shards")
	acme := pgtest.Database(t)
	globex := pgtest.Database(t)
	program := buildExample(t, "shards", recipeBlocks(t, "recipes/tenants.md")["go"][2:]...)
	program.Args = append(program.Args, "acme="+acme.URL, "globex",
		"gone="+acme.URL+"&dbname=no_such_tenant&password=hunter2", "invalid=postgres://app:a/hunter2@localhost/shop")
	billing := startRecipe(t, program, "GLOBEX_URL="+globex.URL, "ADDR=127.0.0.1:0")
	billing.prints("… worker failed shard=gone …")
	billing.prints("… worker failed shard=invalid …")
	acme.Exec(t, readme["sql"][0])
	globex.Exec(t, readme["sql"][0])
	billing.printsInAnyOrder(readme["text"][0])
	exportsMetrics(billing, readme["text"][1])
	billing.terminate()
	billing.exitsWith(0)
	if strings.Contains(billing.output.String(), "hunter2") {
		t.Error("the log shows a password")
	}
}
