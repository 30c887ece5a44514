package migrations_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// ofPlainRole returns the connection settings of an empty LATIN1 database that has a publication of
// all tables. The role owns the database, is not a superuser, and has unusual defaults.
func ofPlainRole(t *testing.T) *pgx.ConnConfig {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	name := db.Name + "_plain"
	exec(t, db, "CREATE ROLE "+name+" LOGIN PASSWORD 'plain'", "CREATE DATABASE "+name+" OWNER "+name+" TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
	t.Cleanup(func() {
		for _, drop := range []string{"DROP DATABASE " + name + " WITH (FORCE)", "DROP ROLE " + name} {
			if _, err := db.Pool.Exec(context.Background(), drop); err != nil {
				t.Error(err)
			}
		}
	})
	for _, setting := range []string{"quote_all_identifiers = on", "default_transaction_isolation = serializable", "DateStyle = German", "search_path = ''"} {
		exec(t, db, "ALTER ROLE "+name+" SET "+setting)
	}
	c := config(t, db)
	c.Database = name
	c.RuntimeParams["client_encoding"] = "UTF8"
	execOn(t, c, "CREATE PUBLICATION everything FOR ALL TABLES")
	c.User = name
	c.Password = "plain"
	return c
}

func execOn(t *testing.T, c *pgx.ConnConfig, statements string) {
	t.Helper()
	conn, err := pgx.ConnectConfig(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), statements); err != nil {
		t.Fatal(err)
	}
}

// TestAwkwardDatabase adopts a table, repairs it and reverts all migrations, in each of pgx's query
// modes.
func TestAwkwardDatabase(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	c := ofPlainRole(t)
	for _, c.DefaultQueryExecMode = range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", c.DefaultQueryExecMode, err)
			}
		}
		execOn(t, c, "DROP SCHEMA IF EXISTS events CASCADE; CREATE SCHEMA events;"+specification)
		must(migrations.Up(t.Context(), c, nil))
		execOn(t, c, fourOwed+"; TRUNCATE "+migrations.Table+";"+likeAll+swap)
		must(migrations.Up(t.Context(), c, nil))
		assertWhole(t, c)
		must(migrations.SetNotify(t.Context(), c, migrations.NotifyAlways))
		_, err := migrations.Status(t.Context(), c)
		must(err)
		execOn(t, c, dropOld)
		must(migrations.DownAll(t.Context(), c))
	}
}

func TestSQLInAnAwkwardDatabase(t *testing.T) {
	t.Parallel()
	c := ofPlainRole(t)
	execOn(t, c, "DROP SCHEMA IF EXISTS events CASCADE; CREATE SCHEMA events;"+specification)
	execOn(t, c, oldEvents+"; ANALYZE events.outbox")
	execOn(t, c, scriptOf(t, migrations.FormatPlain, 0, migrations.Latest))
	assertWhole(t, c)
}

// A repair must not treat events as deleted because a row security policy hides them.
func TestRepairUnderRowSecurity(t *testing.T) {
	t.Parallel()
	c := ofPlainRole(t)
	if err := migrations.Up(t.Context(), c, nil); err != nil {
		t.Fatal(err)
	}
	execOn(t, c, fourOwed+`; INSERT INTO events.outbox_receipt VALUES (3, 'mail'); SET CONSTRAINTS ALL IMMEDIATE;
		ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`)
	assertWhole(t, c)
	for _, damage := range []string{"ALTER TABLE events.outbox_owed DROP CONSTRAINT outbox_owed_outbox_id_fkey", "DELETE FROM events.outbox_meta"} {
		execOn(t, c, damage)
		assertOneLine(t, migrations.Up(t.Context(), c, nil), "row-level security")
	}
	execOn(t, c, `DO $$ BEGIN
		ASSERT (SELECT count(*) FROM events.outbox_owed) = 2, 'owed events were forgotten';
		ASSERT NOT EXISTS (SELECT FROM events.outbox_meta), 'the public ids have changed';
	END $$`)
}

// A table that a publication excepts needs no replica identity. Only PostgreSQL 19 has the syntax
// FOR ALL TABLES EXCEPT, so the test turns a listed table into an exception in the catalog.
func TestPublicationWithAnException(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ALTER TABLE events.outbox REPLICA IDENTITY NOTHING", "CREATE PUBLICATION listed FOR TABLE events.outbox")
	assertOneLine(t, migrations.Up(t.Context(), config(t, db), nil), "replica identity of table events.outbox is missing")
	exec(t, db, "UPDATE pg_publication SET puballtables = true")
	assertWhole(t, config(t, db))
}

// In a publication, PostgreSQL refuses UPDATE and DELETE on a table without a replica identity.
func TestPublicationOfAllTables(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "ALTER TABLE events.outbox REPLICA IDENTITY NOTHING", "ALTER TABLE events.outbox_owed REPLICA IDENTITY FULL")
	assertWhole(t, config(t, db))
	exec(t, db, "CREATE PUBLICATION everything FOR ALL TABLES")
	const cure = "ALTER TABLE events.outbox REPLICA IDENTITY DEFAULT"
	assertOneLine(t, migrations.Up(t.Context(), config(t, db), nil), "replica identity of table events.outbox is missing", cure)
	exec(t, db, cure)
	assertWhole(t, config(t, db))
	onlyInserted := []string{"events.outbox_discarded"}
	for _, table := range query[[]string](t, db, allTables) {
		if !slices.Contains(onlyInserted, table) {
			exec(t, db, "DELETE FROM "+table)
		}
	}
}
