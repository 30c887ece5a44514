package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/migrations"
)

func TestMigrate(t *testing.T) {
	t.Parallel()

	t.Run("up says what it applied, and that there is nothing left", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		o := outboxOn(t, db, "migrate", "up").succeeds(t)
		if strings.Count(o.stdout, "applied 000") != migrations.Latest {
			t.Errorf("%s", o.stdout)
		}
		if o := outboxOn(t, db, "migrate", "up").succeeds(t); o.stdout != fmt.Sprintf("up to date: version %d\n", migrations.Latest) {
			t.Errorf("%s", o.stdout)
		}
	})
	t.Run("status lists the migrations", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		o := outboxOn(t, db, "migrate", "status").succeeds(t)
		if !strings.HasPrefix(o.stdout, "VERSION  NAME ") || strings.Count(o.stdout, "  pending\n") != migrations.Latest {
			t.Errorf("before: %s", o.stdout)
		}
		outboxOn(t, db, "migrate", "up").succeeds(t)
		outboxOn(t, db, "migrate", "down", "--yes").succeeds(t)
		o = outboxOn(t, db, "migrate", "status").succeeds(t)
		if strings.Count(o.stdout, "Z\n") != migrations.Latest-1 || strings.Count(o.stdout, "  pending\n") != 1 {
			t.Errorf("after: %s", o.stdout)
		}
	})
	t.Run("down takes back one after the other", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 1)
		for range migrations.Latest - 1 {
			if o := outboxOn(t, db, "migrate", "down", "--yes").succeeds(t); !strings.HasPrefix(o.stdout, "rolled back 000") {
				t.Errorf("%s", o.stdout)
			}
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 1 {
			t.Fatalf("%d events", n)
		}
		outboxOn(t, db, "migrate", "down", "--yes").succeeds(t)
		if query[bool](t, db, "SELECT to_regclass('events.outbox') IS NOT NULL") {
			t.Error("the table is still there")
		}
	})
	t.Run("down --all asks, and takes back everything", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		outboxOn(t, db, "migrate", "up").succeeds(t)
		outboxOn(t, db, "migrate", "down", "--all").fails(t, cli.ExitUsage, "confirm with --yes")
		if o := outboxOn(t, db, "migrate", "down", "--all", "--yes").succeeds(t); o.stdout != "rolled back everything\n" {
			t.Errorf("%s", o.stdout)
		}
		if query[bool](t, db, "SELECT to_regnamespace('events') IS NOT NULL") {
			t.Error("the schema is still there")
		}
	})
	t.Run("sql prints a script that makes the same, and leaves it to the tool that ran it", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		script := execute(t, "", nil, "migrate", "sql").succeeds(t).stdout
		execSQL(t, db, script) // as one query
		outboxOn(t, db, strings.Fields(databaseCommands[2])...).succeeds(t)
		if o := outboxOn(t, db, "migrate", "up").succeeds(t); o.stdout != fmt.Sprintf("up to date: version %d, applied by another migration tool\n", migrations.Latest) {
			t.Errorf("up: %s", o.stdout)
		}
		if o := outboxOn(t, db, "migrate", "status").succeeds(t); !strings.HasPrefix(o.stdout, fmt.Sprintf("schema version %d: the outbox schema was applied by another migration tool", migrations.Latest)) {
			t.Errorf("status: %s", o.stdout)
		}
		outboxOn(t, db, "migrate", "down", "--yes").fails(t, cli.ExitFailure, "applied by another migration tool")
		execSQL(t, db, "DROP INDEX events.outbox_dead_idx")
		if o := outboxOn(t, db, "migrate", "up").succeeds(t); !strings.HasPrefix(o.stdout, "repaired index outbox_dead_idx") {
			t.Errorf("up, damaged: %s", o.stdout)
		}
	})
	t.Run("sql takes a format, and version 0", func(t *testing.T) {
		t.Parallel()
		o := execute(t, "", nil, "migrate", "sql", "--format", "goose", "--from", "0").succeeds(t)
		if !strings.Contains(o.stdout, "\n-- +goose Up\n") {
			t.Errorf("%.300s", o.stdout)
		}
		execute(t, "", nil, "migrate", "sql", "--format", "flyway").fails(t, cli.ExitUsage, "is not one of plain, psql, goose")
	})
	t.Run("sql --dir lists its files, and says which cannot run in a transaction", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		line := []string{"migrate", "sql", "--from", "9", "--to", "10", "--dir", dir}
		o := execute(t, "", nil, line...).succeeds(t)
		const want = `00001_outbox_v10_dead_idx_1.up.sql  (cannot run in a transaction)
00001_outbox_v10_dead_idx_1.down.sql  (cannot run in a transaction)
00002_outbox_v10_dead_idx_2.up.sql
00002_outbox_v10_dead_idx_2.down.sql
`
		if got := strings.ReplaceAll(o.stdout, dir+string(filepath.Separator), ""); got != want {
			t.Errorf("%s", got)
		}
		execute(t, "", nil, line...).fails(t, cli.ExitUsage, "the folder is up to date")
		execute(t, "", nil, "migrate", "sql", "--dir", "").fails(t, cli.ExitUsage, "--dir is empty")
		execute(t, "", nil, "migrate", "sql", "--dir", "main.go").fails(t, cli.ExitFailure, "--dir", "not a directory")
	})
	t.Run("up accepts a newer schema, with a warning", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		execSQL(t, db, "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT 99'")
		o := outboxOn(t, db, "migrate", "up")
		if o.code != cli.ExitOK || !strings.HasPrefix(o.stderr, "outbox: the outbox schema is newer than this build: it has version 99") {
			t.Errorf("%+v", o)
		}
	})
	t.Run("commands say that a table can be adopted, and up says that it was", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		specification, err := os.ReadFile("../../migrations/testdata/specification.sql")
		if err != nil {
			t.Fatal(err)
		}
		execSQL(t, db, "CREATE SCHEMA events;"+string(specification))
		for _, line := range []string{"status", "doctor", "events list", "run --once --sink stdout"} {
			o := outboxOn(t, db, arguments(line)...)
			text := words.SingleSpaced(o.stdout + o.stderr)
			if o.code == cli.ExitOK || !strings.Contains(text, "can be adopted") || !strings.Contains(text, "outbox migrate up") {
				t.Errorf("%s: %+v", line, o)
			}
		}
		o := outboxOn(t, db, "migrate", "up")
		if o.code != cli.ExitOK || !strings.Contains(o.stdout, "adopted events.outbox with 0 events") || !strings.Contains(o.stderr, "poller") {
			t.Errorf("%+v", o)
		}
	})
	t.Run("commands warn of the handled rows of a table that does not fit", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		execSQL(t, db, "CREATE SCHEMA events; CREATE TABLE events.outbox (id uuid, processed_at timestamptz)")
		for _, line := range []string{"status", "doctor", "migrate up", "run --group shop --once --sink stdout"} {
			o := outboxOn(t, db, arguments(line)...)
			text := words.SingleSpaced(o.stdout + o.stderr)
			warns := strings.Contains(text, "every row without published_at") && strings.Contains(text, "docs/adopting.md")
			promises := strings.Count(text, "can be adopted") > strings.Count(text, "can be adopted only if")
			if o.code == cli.ExitOK || !warns || promises {
				t.Errorf("%s: got %+v, want a failure with the warning and the guide, and no promise", line, o)
			}
		}
	})
	t.Run("what is missing is shown, and repaired with a line for each thing", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		execSQL(t, db, "DROP TRIGGER outbox_notify ON events.outbox; DROP INDEX events.outbox_dead_idx")
		o := outboxOn(t, db, "migrate", "status").succeeds(t)
		if !strings.HasSuffix(o.stdout, "or says how):\n  trigger outbox_notify of events.outbox is missing\n  index outbox_dead_idx of events.outbox is missing\n") {
			t.Errorf("status: %s", o.stdout)
		}
		for _, line := range [][]string{{"migrate", "notify"}, {"migrate", "notify", "gated"}} {
			outboxOn(t, db, line...).fails(t, cli.ExitFailure, "trigger outbox_notify of events.outbox is missing: run `outbox migrate up`")
		}
		o = outboxOn(t, db, "migrate", "up").succeeds(t)
		if o.stdout != "repaired trigger outbox_notify of events.outbox, which was missing\nrepaired index outbox_dead_idx of events.outbox, which was missing\n" {
			t.Errorf("up: %s", o.stdout)
		}
		if o := outboxOn(t, db, "migrate", "notify").succeeds(t); o.stdout != "gated\n" {
			t.Errorf("notify: %s", o.stdout)
		}
		if o := outboxOn(t, db, "migrate", "status").succeeds(t); strings.Contains(o.stdout, "missing") {
			t.Errorf("status, repaired: %s", o.stdout)
		}
	})
	t.Run("what cannot be repaired fails with what to do", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		execSQL(t, db, "ALTER TABLE events.outbox RENAME TO outbox_old")
		outboxOn(t, db, "migrate", "up").fails(t, cli.ExitFailure, "table events.outbox is missing: rename it back or restore it")
	})
	t.Run("sql prints the step from the version that a database has", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		runScript(t, db, execute(t, "", nil, "migrate", "sql", "--to", "8").succeeds(t).stdout)
		outboxOn(t, db, "migrate", "up").fails(t, cli.ExitFailure, "schema version 8", "`outbox migrate sql --from 8` prints the step")
		runScript(t, db, execute(t, "", nil, "migrate", "sql", "--from", "8").succeeds(t).stdout)
		outboxOn(t, db, "migrate", "up").succeeds(t)
	})
	t.Run("a table that differs is refused in one line", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		execSQL(t, db, "CREATE SCHEMA events; CREATE TABLE events.outbox (id int)")
		outboxOn(t, db, "migrate", "up").fails(t, cli.ExitFailure, "differs from the table that Outbox needs", "column payload is missing")
	})
}

var dollarQuote = regexp.MustCompile(`\$[a-z]*\$`)

// runScript runs SQL statement by statement. A statement ends with a semicolon at the end of a
// line, outside dollar quotes.
func runScript(t *testing.T, db *pgtest.DB, script string) {
	t.Helper()
	conn := db.Connect(t)
	var statement strings.Builder
	open := "" // the tag of the outermost dollar quote
	for line := range strings.Lines(script) {
		for _, tag := range dollarQuote.FindAllString(line, -1) {
			switch open {
			case "":
				open = tag
			case tag:
				open = ""
			}
		}
		statement.WriteString(line)
		text := statement.String()
		if strings.HasSuffix(strings.TrimSpace(line), ";") && open == "" {
			if _, err := conn.Exec(t.Context(), text); err != nil {
				t.Fatalf("%v in %s", err, text)
			}
			statement.Reset()
		}
	}
}

// On the schema of each release, the commands say to migrate, and the migration works.
// `outbox publish` only inserts a row, like any publisher, and does not read the version.
func TestCommandsBeforeTheMigration(t *testing.T) {
	t.Parallel()
	lines := []string{
		"run --sink discard", "status", "doctor", "events list", "dead retry --all --yes", "archive", "pause mail",
		"subscriber forget mail", "group forget mail", "scheduled list", "tail", "protect",
		"console --addr 127.0.0.1:0", "receive --listen 127.0.0.1:0",
	}
	db := pgtest.Database(t)
	for version := migrations.Latest - 1; version >= 10; version-- {
		outboxOn(t, db, "migrate", "down", "--yes").succeeds(t)
		if !slices.Contains([]int{10, 15, 18, 25, 26, 28}, version) {
			continue
		}
		for _, line := range lines {
			o := outboxOn(t, db, arguments(line)...)
			said := strings.Join(strings.Fields(o.stdout+o.stderr), " ")
			if o.code != cli.ExitFailure || !strings.Contains(said, "outbox migrate up") || !strings.Contains(said, fmt.Sprint("version ", version)) {
				t.Errorf("%s on schema %d = %+v, want exit code 1, the version and the advice to migrate", line, version, o)
			}
		}
		outboxOn(t, db, "migrate", "status").succeeds(t)
	}
	outboxOn(t, db, "migrate", "up").succeeds(t)
	outboxOn(t, db, "events", "list").succeeds(t)
}

// `outbox migrate up` refuses to upgrade such a schema, so nothing may advise it.
func TestAdviceForSchemaOfAnotherTool(t *testing.T) {
	t.Parallel()
	for version, others := range map[string][]string{
		"13": {"events list"},
		"14": {"receive --listen 127.0.0.1:0"},
		"24": {"events show 1"},
		"25": {"subscriber rename mail post"},
	} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			execSQL(t, db, outboxOn(t, db, "migrate", "sql", "--to", version).succeeds(t).stdout)
			execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
			insert(t, db, 1)
			for _, command := range append(others, "doctor", "status", "run --once --sink discard", "migrate status", "migrate up") {
				o := outboxOn(t, db, strings.Fields(command)...)
				said := strings.Join(strings.Fields(o.stdout+o.stderr), " ")
				if !strings.Contains(said, "outbox migrate sql --from "+version) || strings.Contains(said, "outbox migrate up") {
					t.Errorf("%s: %s", command, said)
				}
			}
		})
	}
}

func TestUnfinishedGooseMigration(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	script := execute(t, "", nil, "migrate", "sql", "--format", "goose").succeeds(t).stdout
	firstParts, _, _ := strings.Cut(script, "DROP INDEX CONCURRENTLY")
	db.Exec(t, firstParts)
	for _, line := range []string{"migrate up", "status", "doctor", "run --sink discard"} {
		o := outboxOn(t, db, strings.Fields(line)...)
		said := strings.Join(strings.Fields(o.stdout+o.stderr), " ")
		if o.code == cli.ExitOK || !strings.Contains(said, "run `goose up` again") || strings.Contains(said, "outbox migrate up") {
			t.Errorf("%s: got exit code %d and %q, want a failure that advises only goose", line, o.code, said)
		}
	}
}
