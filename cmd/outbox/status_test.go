package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/migrations"
)

func statusOf(t *testing.T, db *pgtest.DB) (s struct {
	Verdict, Headline, Server, Database, Notify string
	Problems                                    []struct{ Kind, Title, Do string }
	Pending, Held, Retrying, Dead               int
	SchemaVersion                               int `json:"schema_version"`
	Workers                                     status.Workers
},
) {
	t.Helper()
	o := outboxOn(t, db, "status", "-o", "json").succeeds(t)
	if err := json.Unmarshal([]byte(o.stdout), &s); err != nil {
		t.Fatalf("%v in %s", err, o.stdout)
	}
	return s
}

// wantScreen checks the first line of the status, and some parts with their exact spacing.
func wantScreen(t *testing.T, text, headline string, parts ...string) {
	t.Helper()
	if got, _, _ := strings.Cut(text, "\n"); got != headline {
		t.Errorf("headline = %q, want %q", got, headline)
	}
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in\n%s", part, text)
		}
	}
}

func TestStatus(t *testing.T) {
	t.Parallel()

	t.Run("nobody delivers", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 2)
		text := onTerminal(t, db, 80, "status")
		wantScreen(t, text, "Nobody delivers", "\n    outbox run --group NAME --sink URL\n", "PENDING  HELD  ")
		s := statusOf(t, db)
		const fields = "verdict %s, %d pending, database %s, schema %d, notify %s, %d owners"
		got := fmt.Sprintf(fields, s.Verdict, s.Pending, s.Database, s.SchemaVersion, s.Notify, len(s.Workers.Owners))
		want := fmt.Sprintf(fields, "bad", 2, db.Name, migrations.Latest, "gated", 0)
		if got != want {
			t.Errorf("the JSON has %q, want %q", got, want)
		}
		if s.Problems == nil {
			t.Error("problems = null, want an empty list that scripts can iterate")
		}
	})
	t.Run("healthy", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 1)
		startWorker(t, db, "--sink", "discard")
		pgtest.Eventually(t, func() error {
			if s := statusOf(t, db); s.Headline != "Healthy" || len(s.Workers.Owners) != 1 || s.Workers.Owners[0].Destination != "discard" {
				return fmt.Errorf("got %+v, want Healthy with one worker that delivers to discard", s)
			}
			return nil
		})
		wantScreen(t, onTerminal(t, db, 80, "status"), "Healthy", "  app: discard  64/64       ok\n")
	})
}

func TestProblemsComeWithTheCommandThatHelps(t *testing.T) {
	t.Parallel()
	inBothGroups(t, testProblemsComeWithTheCommandThatHelps)
}

func testProblemsComeWithTheCommandThatHelps(t *testing.T, g workerGroup) {
	db := pgtest.Database(t)
	insertHostileEvents(t, db)
	ids := insert(t, db, 4)
	execSQL(t, db, `UPDATE events.outbox SET retry_count = 1, next_retry_at = now() + interval '1 h', last_error = '503 it''s down'
			WHERE id = ANY ($1)`, ids[:2])
	execSQL(t, db, "UPDATE events.outbox SET aggregate_id = (SELECT aggregate_id FROM events.outbox WHERE id = $1) WHERE id = $2", ids[0], ids[2])
	g.adoptFailures(t, db, "discard")
	startWorker(t, db, g.flag(), "--sink", "discard", "--poll-interval", "1h")
	for _, width := range []int{60, 80, 140} {
		for line := range strings.Lines(onTerminal(t, db, width, "status")) {
			if !strings.HasPrefix(line, "    outbox ") { // a command stays whole
				shownLines(t, line, width)
			}
		}
	}
	text := onTerminal(t, db, 80, "status")
	retry := "outbox events retry --state retrying"
	if g != "" {
		retry += " --subscriber " + g.subscriber("discard")
	}
	for _, want := range []string{
		"Delivering, with ", "\n  503 it's down\n", "\n  Blocks 1 later event of 1 aggregate.\n",
		"\n    " + retry + " --error-contains '503 it'\\''s down'\n", "\n    outbox dead list\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
	if o := outboxOn(t, db, "events", "retry", "--state", "retrying", "--error-contains", "503 it's down", "--dry-run").succeeds(t); o.stdout != "would retry 2 failed events\n" {
		t.Errorf("the dry run says %q, want only the problem's 2 events", o.stdout)
	}
}
