package migrations_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

const (
	allTables = "SELECT array_agg('events.' || tablename ORDER BY tablename DESC) FROM pg_tables WHERE schemaname = 'events'"
	namespace = "SELECT namespace::text FROM events.outbox_meta"
)

func emptyAll(t *testing.T, db *pgtest.DB) {
	t.Helper()
	exec(t, db, "TRUNCATE "+strings.Join(query[[]string](t, db, allTables), ", ")+" RESTART IDENTITY")
}

func assertSaid(t *testing.T, done string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(done, w) {
			t.Errorf("it did:\n%s\nand not: %s", done, w)
		}
	}
}

func TestSchemaWithoutRows(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T, *pgtest.DB){
		"of this version":     func(*testing.T, *pgtest.DB) {},
		"of an older version": func(t *testing.T, db *pgtest.DB) { down(t, db, 13) },
		"of another tool":     func(t *testing.T, db *pgtest.DB) { exec(t, db, "DROP TABLE "+migrations.Table) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := used(t)
			prepare(t, db)
			emptyAll(t, db)
			assertSaid(t, repair(t, db), "began a new namespace")
			assertWhole(t, config(t, db))
			query[string](t, db, namespace)
		})
	}
}

func TestOneTableWithoutRows(t *testing.T) {
	t.Parallel()
	db := behind(t)
	before := query[string](t, db, namespace)
	exec(t, db, "INSERT INTO events.outbox_receipt VALUES (2, 'ledger')", "TRUNCATE events.outbox_subscriber CASCADE")
	repair(t, db)
	if got := query[string](t, db, "SELECT string_agg(name, ' ' ORDER BY name) FROM events.outbox_subscriber"); got != "ledger mail" {
		t.Errorf("the subscribers are %s", got)
	}
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox_receipt"); n != 1 {
		t.Errorf("%d receipts, want that of the event that is there", n)
	}

	exec(t, db, "TRUNCATE events.outbox RESTART IDENTITY CASCADE")
	repair(t, db)
	exec(t, db, insert, insert)
	if !query[bool](t, db, "SELECT first FROM events.outbox_complete(2, 'ledger')") {
		t.Error("the receipt of an earlier event counts for a new one")
	}

	for _, table := range query[[]string](t, db, allTables) {
		if table != "events.outbox_meta" {
			exec(t, db, "TRUNCATE "+table+" RESTART IDENTITY CASCADE")
			up(t, db)
		}
	}
	assertWhole(t, config(t, db))
	if after := query[string](t, db, namespace); after != before {
		t.Errorf("the namespace was %s, and is %s", before, after)
	}
}

func TestNewNamespaceWarnsIfPublicIDsChange(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for events, want := range map[string]bool{
		"SELECT": false,
		insert:   true,
		"INSERT INTO events.outbox_discarded (id, event) VALUES (1, '{}')": true,
	} {
		emptyAll(t, db)
		exec(t, db, events)
		var warnings string
		ctx := migrations.WithWarnings(t.Context(), func(w string) { warnings += w })
		err := migrations.Up(ctx, config(t, db), nil)
		if err != nil || strings.Contains(warnings, "new public ids") != want {
			t.Errorf("after %s: error %v, warnings %q", events, err, warnings)
		}
		query[string](t, db, namespace)
	}
}

func TestDamagedRecord(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, lost := range []string{"true", "version_id = 7", "version_id > 12"} {
		exec(t, db, "DELETE FROM "+migrations.Table+" WHERE "+lost)
		if _, err := migrations.Down(t.Context(), config(t, db)); !errors.Is(err, migrations.ErrDamaged) {
			t.Fatalf("Down without the rows with %s: %v", lost, err)
		}
		if differences, err := migrations.Check(t.Context(), config(t, db)); err != nil || len(differences) != 1 {
			t.Errorf("Check without the rows with %s: %v, %v", lost, differences, err)
		}
		assertSaid(t, repair(t, db), "repaired record of migrations")
	}

	// Logical replication copies the rows, and not the sequence.
	down(t, db, migrations.Latest-1)
	exec(t, db, "SELECT setval(pg_get_serial_sequence('"+migrations.Table+"', 'id'), min(id), false) FROM "+migrations.Table)
	assertSaid(t, repair(t, db), "applied ")
}
