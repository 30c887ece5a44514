package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// pasted finds the command with the given verb in the status output, and returns its arguments as
// bash parses them.
func pasted(t *testing.T, db *pgtest.DB, verb string) []string {
	t.Helper()
	text := outboxOn(t, db, "status").succeeds(t).stdout
	found := regexp.MustCompile(`(?m)^    outbox (` + verb + ` .*)$`).FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("no `outbox %s` in\n%s", verb, text)
	}
	out, err := exec.CommandContext(t.Context(), "bash", "-c", `printf '%s\0' `+found[1]).Output()
	if err != nil {
		t.Fatalf("%s: %v", found[1], err)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

func TestPrintedCommandsSurviveTheShell(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const name = "-it's\t$HOME"
	insert(t, db, 3)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now()")
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ($1), (replace($1, E'\\t', ' '))", name)
	execSQL(t, db, `INSERT INTO events.outbox_owed
		SELECT id, $1, aggregate_type, aggregate_id, false, 1, $2, CASE id WHEN 3 THEN 'infinity' ELSE now() + interval '1 h' END
		FROM events.outbox`, name, "--all $(echo) isn't `echo`\n\x1b[2J")

	o := outboxOn(t, db, append(pasted(t, db, "events retry"), "--dry-run")...).succeeds(t)
	if o.stdout != "would retry 2 failed events\n" {
		t.Errorf("the dry run says %q, want the 2 retrying events without the dead letter", o.stdout)
	}
	outboxOn(t, db, "pause", "--", name).succeeds(t)
	outboxOn(t, db, pasted(t, db, "resume")...).succeeds(t)
	if query[int](t, db, "SELECT count(paused_at) FROM events.outbox_subscriber") != 0 {
		t.Error("the subscriber is still paused")
	}
}

func TestStatusOnlyListsWithoutAnExactFilter(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 3)
	execSQL(t, db, `UPDATE events.outbox SET retry_count = 1, next_retry_at = now() + interval '1 h',
		last_error = CASE id WHEN 3 THEN 'read timeout' ELSE 'timeout' END`)
	advises(t, db, "status", "No filter selects only these events", "outbox events list --state retrying --error-contains timeout", "!events retry")
}

func TestPassTakesTheFlagsOfRetry(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 3)
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 1, next_retry_at = now() + interval '1 h' WHERE id < 3")
	advises(t, db, "events pass --state retrying --dry-run", "would give up 2 failed events").leavesPending(t)
	outboxOn(t, db, "events", "pass", "--state", "published", "--yes").fails(t, cli.ExitUsage, "retrying")
}

// A worker without a group would take the events of the table's own poller.
func TestAdviceOnAnAdoptedTable(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	specification, err := os.ReadFile("../../migrations/testdata/specification.sql")
	if err != nil {
		t.Fatal(err)
	}
	execSQL(t, db, "CREATE SCHEMA events;"+string(specification))
	insert(t, db, 2)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = 1")
	outboxOn(t, db, "migrate", "up").succeeds(t)
	advises(t, db, "status", "your own poller delivers", "!--sink URL")
	advises(t, db, "doctor", "!--sink URL", "!0 workers deliver")
}
