package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// pg_restore --clean drops only the objects that its backup has, so later functions stay.
func TestUpWithFunctionsOfALaterVersion(t *testing.T) {
	t.Parallel()
	for _, version := range []int{25, 24} {
		db := pgtest.Database(t)
		exec(t, db, `CREATE TABLE later AS
			SELECT oid, pg_get_functiondef(oid) AS definition
			FROM pg_proc WHERE pronamespace = 'events'::regnamespace AND prokind = 'f'`)
		down(t, db, version)
		exec(t, db, "SET LOCAL check_function_bodies = off;"+query[string](t, db,
			"SELECT string_agg(definition, ';') FROM later WHERE oid NOT IN (SELECT oid FROM pg_proc)"))
		if version == 25 {
			up(t, db)
			continue
		}
		assertOneLine(t, migrations.Up(t.Context(), config(t, db), nil), "restore into an empty database")
	}
}
