package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/testrig/pgtest"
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
		outboxOn(t, db, "migrate", "down").succeeds(t)
		o = outboxOn(t, db, "migrate", "status").succeeds(t)
		if strings.Count(o.stdout, "Z\n") != migrations.Latest-1 || strings.Count(o.stdout, "  pending\n") != 1 {
			t.Errorf("after: %s", o.stdout)
		}
	})
	t.Run("down takes back one after the other, and asks before the events go", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 1)
		for range migrations.Latest - 1 {
			if o := outboxOn(t, db, "migrate", "down").succeeds(t); !strings.HasPrefix(o.stdout, "took back 000") {
				t.Errorf("%s", o.stdout)
			}
		}
		outboxOn(t, db, "migrate", "down").fails(t, exitUsage, "every event in it is lost: add --yes to confirm")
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
		outboxOn(t, db, "migrate", "down", "--all").fails(t, exitUsage, "add --yes to confirm")
		if o := outboxOn(t, db, "migrate", "down", "--all", "--yes").succeeds(t); o.stdout != "took back everything\n" {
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
		// One statement at a time, like psql: the script creates indexes concurrently.
		runScript(t, db, script)
		outboxOn(t, db, strings.Fields(needing[2])...).succeeds(t)
		if o := outboxOn(t, db, "migrate", "up").succeeds(t); o.stdout != fmt.Sprintf("up to date: version %d, applied by another migration tool\n", migrations.Latest) {
			t.Errorf("up: %s", o.stdout)
		}
		if o := outboxOn(t, db, "migrate", "status").succeeds(t); !strings.HasPrefix(o.stdout, fmt.Sprintf("schema version %d: the outbox schema was applied by another migration tool", migrations.Latest)) {
			t.Errorf("status: %s", o.stdout)
		}
		outboxOn(t, db, "migrate", "down").fails(t, exitFailure, "applied by another migration tool")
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
			outboxOn(t, db, line...).fails(t, exitFailure, "trigger outbox_notify of events.outbox is missing: run `outbox migrate up`")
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
		outboxOn(t, db, "migrate", "up").fails(t, exitFailure, "table events.outbox is missing: rename it back or restore it")
	})
	t.Run("sql prints the step from the version that a database has", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		runScript(t, db, execute(t, "", nil, "migrate", "sql", "--to", "8").succeeds(t).stdout)
		outboxOn(t, db, "migrate", "up").fails(t, exitFailure, "schema version 8", "`outbox migrate sql --from 8` prints the step")
		runScript(t, db, execute(t, "", nil, "migrate", "sql", "--from", "8").succeeds(t).stdout)
		outboxOn(t, db, "migrate", "up").succeeds(t)
	})
	t.Run("a table that differs is refused in one line", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		execSQL(t, db, "CREATE SCHEMA events; CREATE TABLE events.outbox (id int)")
		outboxOn(t, db, "migrate", "up").fails(t, exitFailure, "differs from the specification", "column payload is missing")
	})
}

var dollarQuote = regexp.MustCompile(`\$[a-z]*\$`)

// runScript runs SQL statement by statement. A statement ends with a semicolon at the end of a
// line, outside dollar quotes.
func runScript(t *testing.T, db *pgtest.DB, script string) {
	t.Helper()
	conn := db.Connect(t)
	var statement strings.Builder
	for line := range strings.Lines(script) {
		statement.WriteString(line)
		text := statement.String()
		if strings.HasSuffix(strings.TrimSpace(line), ";") && len(dollarQuote.FindAllString(text, -1))%2 == 0 {
			if _, err := conn.Exec(t.Context(), text); err != nil {
				t.Fatalf("%v in %s", err, text)
			}
			statement.Reset()
		}
	}
}

func TestMigrateDownForgetsNoSubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', now())")
	for range migrations.Latest - 15 { // schema 15 has pauses too
		outboxOn(t, db, "migrate", "down").succeeds(t)
	}
	outboxOn(t, db, "migrate", "down").fails(t, exitUsage, "migrate down would forget that subscriber mail is paused")
	outboxOn(t, db, "migrate", "down", "--yes").succeeds(t)
}

func TestMigrateDownStopsIfItCannotLook(t *testing.T) {
	t.Parallel()
	role, db := pgtest.EmptyDatabase(t).AsRole(t)
	db.Exec(t, "GRANT CREATE ON DATABASE "+db.Name+" TO "+role)
	outboxOn(t, db, "migrate", "up").succeeds(t)
	for range migrations.Latest - 15 {
		outboxOn(t, db, "migrate", "down").succeeds(t)
	}
	db.Exec(t, "REVOKE SELECT ON events.outbox_owed FROM "+role)
	outboxOn(t, db, "migrate", "down").fails(t, exitFailure, "outbox_owed")
}

func TestCommandsBeforeTheMigration(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for range migrations.Latest - 15 {
		outboxOn(t, db, "migrate", "down").succeeds(t)
	}
	outboxOn(t, db, "publish", "--type", "Paid", "--aggregate-type", "order", "--aggregate-id", uuid.NewString(), "--data", "1").succeeds(t)
	for _, line := range []string{"status", "events list", "archive", "dead retry --all --yes", "subscriber forget mail", "group forget mail"} {
		o := outboxOn(t, db, arguments(line)...)
		if text := o.stdout + o.stderr; o.code != exitFailure || !strings.Contains(text, "outbox migrate up") || strings.Contains(text, "SQLSTATE") {
			t.Errorf("%s: %+v", line, o)
		}
	}
}
