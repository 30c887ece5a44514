package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/archivefile"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestArchiveCommand(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 6)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - interval '31 days' WHERE id = ANY ($1)", ids[:2])
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - interval '2 days' WHERE id = $1", ids[2])
	makeDeadLetters(t, db, "boom", ids[3])
	path := filepath.Join(t.TempDir(), "old.ndjson")
	left := func(want int) {
		t.Helper()
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != want {
			t.Errorf("%d events are left, want %d", n, want)
		}
	}

	o := outboxOn(t, db, "archive", "--dry-run", "--to", path).succeeds(t)
	if o.stdout != "would delete 2 events\n" {
		t.Errorf("%q", o.stdout)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("a dry run made the file")
	}
	left(6)
	outboxOn(t, db, "archive", "--to", filepath.Join(path, "nowhere.ndjson")).fails(t, cli.ExitFailure, "nowhere.ndjson: ", "nothing was changed")
	outboxOn(t, db, "archive", "--older-than", "30").fails(t, cli.ExitUsage, "is not a duration")
	left(6)

	busy := db.Connect(t)
	if _, err := busy.Exec(t.Context(), "SELECT pg_advisory_lock($1, 'events.outbox'::regclass::oid::int)", pgnames.ArchiveLock); err != nil {
		t.Fatal(err)
	}
	inUse := filepath.Join(t.TempDir(), "used.ndjson")
	other, err := archivefile.Open(inUse)
	if err != nil {
		t.Fatal(err)
	}
	if o := outboxOn(t, db, "archive", "--to", inUse).succeeds(t); o.stdout != "another archive is running: nothing to do\n" {
		t.Errorf("%q", o.stdout)
	}
	outboxOn(t, db, "archive", "--dry-run", "--to", inUse).succeeds(t)
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	if o := outboxOn(t, db, "archive").succeeds(t); o.stdout != "another archive is running: nothing to do\n" {
		t.Errorf("%q", o.stdout)
	}
	left(6)
	if err := busy.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, db, true, "SELECT NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid::bigint = $1)", int64(pgnames.ArchiveLock))

	if o := outboxOn(t, db, "archive", "--to", path).succeeds(t); o.stdout != "deleted 2 events\n" {
		t.Errorf("%q", o.stdout)
	}
	left(4)
	if text, err := os.ReadFile(path); err != nil || strings.Count(string(text), "\n") != 2 {
		t.Errorf("%s (%v)", text, err)
	}
	if o := outboxOn(t, db, "archive", "--older-than", "1d").succeeds(t); o.stdout != "deleted 1 event\n" {
		t.Errorf("%q", o.stdout)
	}
	if o := outboxOn(t, db, "archive", "--older-than", "1ns").succeeds(t); o.stdout != "deleted 0 events\n" {
		t.Errorf("%q", o.stdout)
	}
	left(3)
}

func TestArchiveObeysTheWorkersVariables(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - interval '60 days'")
	with := func(variable, command string) outcome {
		return execute(t, "", []string{"DATABASE_URL=" + db.URL, variable}, strings.Fields(command)...)
	}
	for _, c := range []struct{ variable, command, want string }{
		{"OUTBOX_RETENTION=365d", "archive", "deleted 0 events"},
		{"OUTBOX_RETENTION=", "archive --dry-run", "would delete 1 event"},
		{"OUTBOX_RETENTION=365d", "archive --dry-run --older-than 30d", "would delete 1 event"},
		{"OUTBOX_RETENTION=365d", "run --sink discard --dry-run", "would deliver"},
	} {
		if o := with(c.variable, c.command).succeeds(t); !strings.Contains(o.stdout, c.want) {
			t.Errorf("%s outbox %s says %q, want %q", c.variable, c.command, o.stdout, c.want)
		}
	}
	const warning = "outbox: OUTBOX_RETENTION shortens the retention from 30 days to 7 days; --older-than overrides it\n"
	if o := with("OUTBOX_RETENTION=7d", "archive --dry-run"); o.code != cli.ExitOK || o.stderr != warning {
		t.Errorf("a shorter retention: exit code %d, stderr %q", o.code, o.stderr)
	}
	with("OUTBOX_RETENTION=7d", "archive --dry-run --older-than 7d").succeeds(t)
	with("OUTBOX_RETENTION=6M", "archive").fails(t, cli.ExitUsage, `OUTBOX_RETENTION: "6M" may count months`)
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 1 {
		t.Error("the event is deleted")
	}
}

// The idle timeout is lifted for a service's callbacks, but must apply to the CLI's own copies.
func TestArchiveCopiesWithAnIdleLimit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - interval '31 days'")
	execSQL(t, db, "CREATE TABLE old (id bigint, event jsonb, idle_limit text DEFAULT current_setting('idle_in_transaction_session_timeout'))")
	outboxOn(t, db, "archive", "--to", "table:public.old").succeeds(t)
	if limit := query[string](t, db, "SELECT idle_limit FROM old"); limit != "8s" {
		t.Errorf("the copy had a limit of %q", limit)
	}
}
