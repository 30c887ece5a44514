package migrations_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// These tests imitate what migration tools do to our SQL. Package tooltest runs the real tools.

func scriptOf(t *testing.T, format migrations.Format, from, to int) string {
	t.Helper()
	text, err := migrations.Script(format, from, to)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// filesOf returns the texts of the files that WriteFiles writes.
func filesOf(t *testing.T, format migrations.Format, from, to int) (texts []string) {
	t.Helper()
	dir := t.TempDir()
	for _, name := range writeFiles(t, dir, format, from, to) {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	return texts
}

func TestSQLHasNoPlaceholders(t *testing.T) {
	t.Parallel()
	lines := map[string]bool{}
	for _, format := range []migrations.Format{migrations.FormatPlain, migrations.FormatPSQL, migrations.FormatGoose} {
		texts := filesOf(t, format, 0, migrations.Latest)
		texts = append(texts, scriptOf(t, format, 0, migrations.Latest), scriptOf(t, format, 12, migrations.Latest))
		for line := range strings.Lines(strings.Join(texts, "")) {
			lines[line] = true
		}
	}
	for meaning, pattern := range map[string]string{
		"a parameter or an escape of SQLAlchemy": `(^|[^:]):[\w$]|\\:`,
		"a parameter of Python's drivers":        `%\(\w+\)`,
		"a placeholder of Flyway and Liquibase":  `\$\{`,
		"an escape of JDBC":                      `(?i)\{(d|t|ts|fn|oj|call|escape) `,
		"a directive of Liquibase":               `(?i)^\s*--\s*(liquibase|changeset|rollback|precondition|property|comment|validCheckSum|ignoreLines)`,
		"a delimiter of Liquibase":               `(?i)^\s*(/|go)\s*$`,
		"a tab, or dependent on the encoding":    `[^ -~\n]`,
	} {
		forbidden := regexp.MustCompile(pattern)
		for line := range lines {
			if forbidden.MatchString(line) {
				t.Errorf("%q is %s: %s", forbidden.FindString(line), meaning, line)
			}
		}
	}
}

// A tool may have changed the text of schema 25, and may change that of the next step.
func TestUpgradeOfChangedText(t *testing.T) {
	t.Parallel()
	comment := regexp.MustCompile(`(?m)--( .*)?$`)
	crlf := strings.NewReplacer("\n", "\r\n").Replace
	stripped := func(sql string) string { return comment.ReplaceAllString(sql, "") }
	nulls := strings.NewReplacer("[: size]", "[NULL]", "[: 50]", "[NULL]").Replace

	// Workers of schema 25 expect the functions as the embedded files define them.
	reference := pgtest.EmptyDatabase(t)
	migrateWithoutRecord(t, reference, 25)
	functions := func(t *testing.T, db *pgtest.DB) []string {
		return query[[]string](t, db, `SELECT array_agg(regexp_replace(pg_get_functiondef(oid), '(\s|-- [^\n]*)+', ' ', 'g'))
			FROM pg_proc WHERE pronamespace = 'events'::regnamespace`)
	}
	install := scriptOf(t, migrations.FormatPlain, 0, 25)
	step := filesOf(t, migrations.FormatPlain, 25, 26)

	t.Run("unchanged", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		exec(t, db, install)
		assertCatalog(t, catalog(t, reference), catalog(t, db))
	})
	for name, c := range map[string]struct{ install, up, down string }{
		"CRLF at first":        {crlf(install), step[0], crlf(step[1])},
		"CRLF later":           {install, crlf(step[0]), step[1]},
		"without comments":     {stripped(install), stripped(step[0]), stripped(step[1])},
		"NULL in array slices": {nulls(install), step[0], step[1]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			exec(t, db, c.install, c.up)
			differences, err := migrations.Check(t.Context(), config(t, db))
			if err != nil || len(differences) > 0 {
				t.Errorf("differences: %v, error: %v", differences, err)
			}
			exec(t, db, c.down)
			assertCatalog(t, functions(t, reference), functions(t, db))
		})
	}
}

func TestSQLKeepsTheLockTimeout(t *testing.T) {
	t.Parallel()
	whole := scriptOf(t, migrations.FormatPlain, 0, migrations.Latest)
	// downs undoes the steps after 28, except for an index build, and ups applies them again.
	var downs string
	for i, file := range slices.Backward(filesOf(t, migrations.FormatPlain, 28, migrations.Latest)) {
		if isDown := i%2 == 1; isDown && !strings.Contains(file, "CONCURRENTLY") {
			downs += file
		}
	}
	ups := scriptOf(t, migrations.FormatPlain, 28, migrations.Latest)
	const show = "SHOW lock_timeout;\n"
	// The script has its own timeout when it creates a table, and not when it builds an index
	// concurrently, which waits for old transactions.
	observe := regexp.MustCompile(`(?m)^CREATE (INDEX CONCURRENTLY outbox_dead_idx|TABLE events.outbox_owed) ?`)
	for name, c := range map[string]struct{ sql, want string }{
		"no transaction":  {whole + downs + ups, "1s 3s"},
		"the psql format": {scriptOf(t, migrations.FormatPSQL, 0, migrations.Latest), "3s 1s 3s"},
		"a transaction":   {"BEGIN;" + whole + downs + ups + show + "COMMIT;", "1s 3s 3s"},
		"a local timeout": {"BEGIN; SET LOCAL lock_timeout = '7s';" + whole + show + "COMMIT;", "1s 7s 3s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sql := "\\t\nSET lock_timeout = '3s'; SET client_min_messages = warning;" + observe.ReplaceAllString(c.sql, show+"$0") + show
			output, err := withPSQL(t.Context(), t, pgtest.EmptyDatabase(t), sql)
			if got := strings.Join(strings.Fields(output), " "); err != nil || got != c.want {
				t.Errorf("timeouts %q, want %q; error: %v", got, c.want, err)
			}
		})
	}
}

// An ORM's reset leaves schema events in place, and runs all migrations again.
func TestSQLAfterAResetNamesTheCure(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, format := range []migrations.Format{migrations.FormatPlain, migrations.FormatPSQL, migrations.FormatGoose} {
		for _, sql := range []string{scriptOf(t, format, 0, 25), filesOf(t, format, 0, 1)[0]} {
			_, err := db.Pool.Exec(t.Context(), sql)
			assertOneLine(t, err, fmt.Sprint("has version ", migrations.Latest), "DROP SCHEMA events CASCADE", "--from")
		}
	}
}
