package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// A copy can be made before the first worker runs. pg_upgrade is recognised by the row's xmin.
func TestEveryMigrationRecordsProduction(t *testing.T) {
	t.Parallel()
	goose := func(format migrations.Format, from int) func(*testing.T, *pgtest.DB) {
		return func(t *testing.T, db *pgtest.DB) {
			expect.NoError(t, withGoose(t, db.URL, scriptOf(t, format, from, migrations.Latest), "up"))
		}
	}
	plain := func(before string, from int) func(*testing.T, *pgtest.DB) {
		return func(t *testing.T, db *pgtest.DB) {
			exec(t, db, "BEGIN;"+before+scriptOf(t, migrations.FormatPlain, from, migrations.Latest)+"COMMIT")
		}
	}
	for name, c := range map[string]struct {
		from    int
		migrate func(*testing.T, *pgtest.DB)
	}{
		"Up": {0, up},
		"Apply through a pooler": {0, func(t *testing.T, db *pgtest.DB) {
			expect.NoError(t, migrations.Apply(t.Context(), db.Pooled(t)))
		}},
		"goose":                {0, goose(migrations.FormatGoose, 0)},
		"goose-new":            {0, goose(migrations.FormatGooseNew, 0)},
		"plain":                {0, plain("", 0)},
		"plain in a savepoint": {0, plain("SAVEPOINT tool;", 0)},
		"goose from 29":        {29, goose(migrations.FormatGoose, 29)},
		"plain from 29":        {29, plain("", 29)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			db.SetDefaults(t, "neon.endpoint_id = 'ep-a'")
			db.Pool.Reset()
			if c.from > 0 {
				migrateWithoutRecord(t, db, c.from)
			}
			c.migrate(t, db)
			got := query[string](t, db, `SELECT string_agg(concat(production_endpoint, ' ',
					table_oid = h.tableoid AND written_by = h.xmin::text), ', ')
				FROM events.outbox_meta, events.outbox_home h`)
			if got != "ep-a t" {
				t.Errorf("got the record %q, want one valid record of ep-a", got)
			}
		})
	}
}
