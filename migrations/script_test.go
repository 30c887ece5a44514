package migrations_test

import (
	"context"
	"errors"
	"fmt"
	osexec "os/exec"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// withPSQL runs a script as an operator does.
func withPSQL(ctx context.Context, t *testing.T, db *pgtest.DB, script string) (output string, err error) {
	t.Helper()
	psql := installed.Program(t, "psql")
	command := osexec.CommandContext(ctx, psql, "-X", "-q", "-v", "ON_ERROR_STOP=1", "-f", "-", db.URL)
	command.Stdin = strings.NewReader(script)
	text, err := command.CombinedOutput()
	return string(text), err
}

// statements cuts a script where a line ends with a semicolon outside of dollar quotes, as other
// tools do.
func statements(script string) (list []string) {
	var statement strings.Builder
	quote := ""
	for line := range strings.Lines(script) {
		statement.WriteString(line)
		for _, mark := range []string{"$$", "$adopt$", "$indexes$", "$set$", "$off$"} {
			if strings.Count(line, mark)%2 == 1 {
				if quote == "" {
					quote = mark
				} else if quote == mark {
					quote = ""
				}
			}
		}
		if quote == "" && strings.HasSuffix(line, ";\n") {
			list = append(list, statement.String())
			statement.Reset()
		}
	}
	return list
}

func TestSQL(t *testing.T) {
	t.Parallel()
	script, err := migrations.Script(migrations.FormatPlain, 0, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	concurrent, err := migrations.Script(migrations.FormatPSQL, 0, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	migrated := pgtest.EmptyDatabase(t)
	exec(t, migrated, "CREATE SCHEMA events")
	up(t, migrated)
	exec(t, migrated, "DROP TABLE "+migrations.Table)
	want := catalog(t, migrated)

	ways := map[string]func(t *testing.T, db *pgtest.DB){
		"by psql": func(t *testing.T, db *pgtest.DB) {
			if output, err := withPSQL(t.Context(), t, db, script); err != nil {
				t.Fatalf("psql: %v\n%s", err, output)
			}
		},
		// Linux limits one argument to 128 KiB.
		"as the argument of psql -c": func(t *testing.T, db *pgtest.DB) {
			psql := osexec.CommandContext(t.Context(), installed.Program(t, "psql"), "-X", "-q", "-c", script, db.URL)
			output, err := psql.CombinedOutput()
			if err != nil {
				t.Fatalf("psql with a script of %d bytes: %v\n%s", len(script), err, output)
			}
		},
		"statement by statement": func(t *testing.T, db *pgtest.DB) { exec(t, db, statements(script)...) },
		"as one query":           func(t *testing.T, db *pgtest.DB) { exec(t, db, script) },
		"in the format for psql": func(t *testing.T, db *pgtest.DB) {
			if output, err := withPSQL(t.Context(), t, db, concurrent); err != nil {
				t.Fatalf("psql: %v\n%s", err, output)
			}
		},
	}
	for name, run := range ways {
		t.Run("makes the schema that Up makes, "+name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			run(t, db)
			assertCatalog(t, want, catalog(t, db))

			up(t, db) // Up recognises the schema, and changes nothing.
			assertCatalog(t, want, catalog(t, db))
		})
	}

	t.Run("is left to the tool that ran it", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		exec(t, db, statements(script)...)
		exec(t, db, "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql STABLE PARALLEL SAFE AS 'SELECT 7'")
		before := catalog(t, db)
		_, down := migrations.Down(t.Context(), config(t, db))
		_, status := migrations.Status(t.Context(), config(t, db))
		for what, err := range map[string]error{
			"Up": migrations.Up(t.Context(), config(t, db), nil), "Down": down, "Status": status,
			"DownAll": migrations.DownAll(t.Context(), config(t, db)),
		} {
			if !errors.Is(err, migrations.ErrForeignTool) {
				t.Errorf("%s: %v, want ErrForeignTool", what, err)
			}
			assertOneLine(t, err, "schema version 7", "another migration tool")
		}
		assertCatalog(t, before, catalog(t, db))
	})

	t.Run("stops at a table that differs", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		exec(t, db, "ALTER TABLE events.outbox DROP COLUMN payload")
		before := catalog(t, db)
		output, err := withPSQL(t.Context(), t, db, script)
		if err == nil || !strings.Contains(output, "column payload is missing") {
			t.Errorf("psql: %v\n%s", err, output)
		}
		assertCatalog(t, before, catalog(t, db))
	})

	t.Run("builds no index on a large table, and names a format that does", func(t *testing.T) {
		t.Parallel()
		db := specified(t)
		// Each row takes a page of 8 kB.
		exec(t, db, "ALTER TABLE events.outbox SET (fillfactor = 10)",
			`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', gen_random_uuid(), 'Placed', to_jsonb(repeat('x', 500)) FROM generate_series(1, 33000)`)
		before := catalog(t, db)
		output, err := withPSQL(t.Context(), t, db, script)
		if err == nil {
			t.Fatal("psql succeeded")
		}
		assertSays(t, output, "would block publishers", "--format psql")
		assertCatalog(t, before, catalog(t, db))

		if output, err := withPSQL(t.Context(), t, db, "\\set ON_ERROR_STOP off\n"+script); err != nil {
			t.Fatalf("psql: %v\n%s", err, output)
		}
		if query[bool](t, db, "SELECT to_regclass('events.outbox_dead_idx') IS NOT NULL") {
			t.Error("without ON_ERROR_STOP, psql has built an index")
		}
	})
}

// TestSQLStep prints steps between versions, and runs them as an operator does.
func TestSQLStep(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	script := func(t *testing.T, from, to int) string {
		t.Helper()
		text, err := migrations.Script(migrations.FormatPlain, from, to)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	run := func(t *testing.T, db *pgtest.DB, text string) {
		t.Helper()
		if output, err := withPSQL(t.Context(), t, db, text); err != nil {
			t.Fatalf("psql: %v\n%s", err, output)
		}
	}
	whole := pgtest.EmptyDatabase(t)
	run(t, whole, script(t, 0, migrations.Latest))
	want := catalog(t, whole)
	// A script concatenates migrations, so the longest one of each form contains all the others.
	// The versions in between are those of past releases.
	for _, from := range []int{1, 10, 15, 18, migrations.Latest - 1} {
		t.Run(fmt.Sprintf("from version %d", from), func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			run(t, db, script(t, 0, from))
			step := script(t, from, migrations.Latest)
			run(t, db, step)
			assertCatalog(t, want, catalog(t, db))

			output, err := withPSQL(t.Context(), t, db, step)
			if says := fmt.Sprintf("has version %d, and this script is for version %d", migrations.Latest, from); err == nil || !strings.Contains(output, says) {
				t.Errorf("the second time: %v\n%s", err, output)
			}
			assertCatalog(t, want, catalog(t, db))
		})
	}

	t.Run("says what cannot run in a transaction, and only that", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		for to := 1; to <= migrations.Latest; to++ {
			step := script(t, to-1, to)
			if !strings.Contains(step, "Do not wrap it in a transaction") {
				step = "BEGIN;" + step + "COMMIT;"
			}
			run(t, db, step)
		}
		assertCatalog(t, want, catalog(t, db))
	})

	t.Run("is refused where there is none", func(t *testing.T) {
		t.Parallel()
		for _, step := range [][2]int{{-1, 3}, {3, 3}, {4, 3}, {migrations.Latest, migrations.Latest}, {3, migrations.Latest + 1}} {
			if text, err := migrations.Script(migrations.FormatPlain, step[0], step[1]); err == nil {
				t.Errorf("%v: %s", step, text)
			}
		}
	})
}

// Steps 27 and 28 lock two tables that handlers and workers lock in opposite orders.
func TestScriptWarnsOfDeadlocks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		from, to int
		want     bool
	}{
		{26, 28, true},
		{27, 28, false},
		{22, 23, true}, // This step commits each statement.
	} {
		script, err := migrations.Script(migrations.FormatPlain, tt.from, tt.to)
		if err != nil {
			t.Fatal(err)
		}
		header, _, _ := strings.Cut(script, "\n\n")
		got := strings.Contains(header, "can deadlock")
		if got != tt.want {
			t.Errorf("warns of a deadlock: got %t, want %t, in:\n%s", got, tt.want, header)
		}
	}
}
