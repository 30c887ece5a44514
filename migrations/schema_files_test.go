package migrations_test

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/db/schema"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// details describes the properties of schema events that [catalog] leaves out.
const details = `
	WITH relation AS (
		SELECT * FROM pg_class WHERE relnamespace = 'events'::regnamespace
	), object (name, properties, acl) AS (
		SELECT relname::text, concat_ws(' ', relreplident, relrowsecurity, obj_description(oid, 'pg_class')),
		       COALESCE(relacl, acldefault('r', relowner))
		FROM relation
		UNION ALL
		SELECT relname || '.' || attname, concat_ws(' ', attnum, attcollation, attstorage), attacl
		FROM relation r JOIN pg_attribute ON attrelid = r.oid AND attnum > 0
		UNION ALL
		SELECT oid::regprocedure::text, obj_description(oid, 'pg_proc'), COALESCE(proacl, acldefault('f', proowner))
		FROM pg_proc WHERE pronamespace = 'events'::regnamespace
	)
	SELECT ARRAY(
		SELECT concat_ws(' ', name, properties) FROM object
		UNION ALL
		SELECT concat_ws(' ', 'privilege on', name, unnest(acl)) FROM object)`

// tableRows describes a table's rows, without the values that are random, come from the clock, or
// identify the database.
const tableRows = `SELECT ARRAY(
	SELECT 'row of %s ' || regexp_replace((to_jsonb(r) - '{namespace,table_oid,written_by}'::text[])::text,
		'"[-0-9]{10}T[^"]*"', 'a time', 'g')
	FROM events.%[1]s r)`

// contents describes a database's objects, privileges and rows.
func contents(t *testing.T, db *pgtest.DB) []string {
	t.Helper()
	lines := slices.Concat(catalog(t, db), query[[]string](t, db, details))
	tables := query[[]string](t, db, "SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'events'")
	for _, table := range tables {
		rows := query[[]string](t, db, fmt.Sprintf(tableRows, table))
		lines = append(lines, fmt.Sprintf("%s has %d rows", table, len(rows)))
		lines = append(lines, rows...)
	}
	return lines
}

// migrateWithoutRecord applies the migrations, and removes what only `outbox migrate up` leaves.
func migrateWithoutRecord(t *testing.T, db *pgtest.DB, version int) {
	t.Helper()
	err := migrations.UpTo(t.Context(), config(t, db), version)
	if err != nil {
		t.Fatal(err)
	}
	exec(t, db, "DROP TABLE "+migrations.Table, "COMMENT ON SCHEMA events IS NULL")
}

// oldEvents inserts published events, retries, and events that have used up their attempts.
const oldEvents = `
	INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at, retry_count)
	SELECT 'order', md5(i::text)::uuid, 'Placed', '{}', CASE WHEN i < 4 THEN now() END, i
	FROM generate_series(1, 12) i`

func TestSchemaFilesEqualTheMigrations(t *testing.T) {
	t.Parallel()
	script := scriptOf(t, migrations.FormatPlain, 0, migrations.Latest)

	// Each role has one privilege, so that no rule for passing privileges on can hide another.
	roles := pgtest.EmptyDatabase(t)
	var defaults, grants string
	for _, privilege := range []string{"SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"} {
		role, _ := roles.AsRole(t)
		defaults += "ALTER DEFAULT PRIVILEGES GRANT " + privilege + " ON TABLES TO " + role + ";"
		grants += "GRANT " + privilege + " ON events.outbox TO " + role + " WITH GRANT OPTION;"
	}
	other, _ := roles.AsRole(t)
	exec(t, roles, "GRANT pg_read_all_data, pg_write_all_data TO "+other)
	grants += "GRANT INSERT (payload) ON events.outbox TO " + other
	restricted := `ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
		ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO ` + other
	table := "CREATE SCHEMA events;" + specification

	for name, setup := range map[string][]string{
		"an empty database":    nil,
		"default privileges":   {defaults},
		"restricted functions": {defaults, restricted},
		"an adopted table":     {table, oldEvents, grants},
		"an adopted table with row-level security and no poller": {
			table, insert, grants, "ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			migrated := pgtest.EmptyDatabase(t)
			exec(t, migrated, setup...)
			migrateWithoutRecord(t, migrated, migrations.Latest)

			db := pgtest.EmptyDatabase(t)
			exec(t, db, setup...)
			exec(t, db, script)
			assertCatalog(t, contents(t, migrated), contents(t, db))
		})
	}
}

// Some steps edit the text of a function, which has other line breaks in the schema's files.
func TestStepsAfterTheSchemaFiles(t *testing.T) {
	t.Parallel()
	functions := func(db *pgtest.DB) []string {
		return slices.DeleteFunc(catalog(t, db), func(line string) bool {
			return !strings.HasPrefix(line, "CREATE OR REPLACE FUNCTION")
		})
	}
	db := pgtest.EmptyDatabase(t)
	exec(t, db, scriptOf(t, migrations.FormatPlain, 0, migrations.Latest))
	installed := functions(db)

	const oldest = 24 // No earlier step edits a function.
	for version := migrations.Latest - 1; version >= oldest; version-- {
		for i, file := range slices.Backward(filesOf(t, migrations.FormatPlain, version, version+1)) {
			if isDown := i%2 == 1; isDown {
				exec(t, db, file)
			}
		}
		migrated := pgtest.EmptyDatabase(t)
		migrateWithoutRecord(t, migrated, version)
		assertCatalog(t, functions(migrated), functions(db))
	}
	exec(t, db, scriptOf(t, migrations.FormatPlain, oldest, migrations.Latest))
	assertCatalog(t, installed, functions(db))
	assertWhole(t, config(t, db))
}

func TestSchemaFilesWithoutATransaction(t *testing.T) {
	t.Parallel()
	script := statements(scriptOf(t, migrations.FormatPlain, 0, migrations.Latest))

	t.Run("change nothing while a long transaction publishes", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		before := catalog(t, db)
		_, err := db.Connect(t).Exec(t.Context(), "BEGIN;"+insert)
		for i := 0; err == nil && i < len(script); i++ {
			_, err = db.Pool.Exec(t.Context(), script[i])
		}
		assertOneLine(t, err, "lock timeout")
		assertCatalog(t, before, catalog(t, db))
	})

	t.Run("let the service use its table after each statement", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		for _, statement := range script {
			exec(t, db, statement, insert, "UPDATE events.outbox SET published_at = now()", "DELETE FROM events.outbox")
		}
	})

	t.Run("finish an interrupted run if errors are ignored", func(t *testing.T) {
		t.Parallel()
		whole := specified(t)
		exec(t, whole, oldEvents)
		exec(t, whole, script...)

		db := specified(t)
		exec(t, db, oldEvents)
		exec(t, db, script[:len(script)/2]...)
		for range 2 { // The second run finds a complete schema, and must not change it.
			for _, statement := range script {
				_, _ = db.Pool.Exec(t.Context(), statement)
			}
			assertCatalog(t, contents(t, whole), contents(t, db))
		}
	})
}

func TestSQLLineLength(t *testing.T) {
	t.Parallel()
	const lastWithLongLines = 25
	texts := []string{
		scriptOf(t, migrations.FormatPlain, 0, migrations.Latest),
		scriptOf(t, migrations.FormatPlain, lastWithLongLines, migrations.Latest),
	}
	texts = append(texts, filesOf(t, migrations.FormatGoose, lastWithLongLines, migrations.Latest)...)
	names, err := fs.Glob(schema.Files, "*.sql")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		text, err := schema.Files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	for line := range strings.Lines(strings.Join(texts, "")) {
		if len(strings.TrimRight(line, "\r\n")) > 100 {
			t.Errorf("longer than 100 columns: %s", line)
		}
	}
}

// Linux limits the argument of psql -c to 128 KiB.
func TestSQLFitsIntoAnArgument(t *testing.T) {
	t.Parallel()
	for _, version := range []int{25, migrations.Latest} {
		size := len(scriptOf(t, migrations.FormatPlain, 0, version))
		if size >= 128<<10 {
			t.Errorf("the script for version %d has %d bytes", version, size)
		}
	}
}
