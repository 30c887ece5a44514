package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

func statusOf(t *testing.T, db *pgtest.DB) (s struct {
	Verdict, Headline, Server, Database, Notify string
	Problems                                    []struct{ Kind, Title, Do string }
	Pending, Held, Retrying, Dead               int
	SchemaVersion                               int `json:"schema_version"`
	Workers                                     admin.Workers
},
) {
	t.Helper()
	o := outboxOn(t, db, "status", "-o", "json").succeeds(t)
	if err := json.Unmarshal([]byte(o.stdout), &s); err != nil {
		t.Fatalf("%v in %s", err, o.stdout)
	}
	return s
}

func TestStatus(t *testing.T) {
	t.Parallel()

	t.Run("nobody delivers", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 2)
		text := onTerminal(t, db, 80, "status")
		if !strings.HasPrefix(text, "Nobody delivers\n") || !strings.Contains(text, "\n    outbox run --group NAME --sink URL\n") || !strings.Contains(text, "PENDING  HELD  ") {
			t.Errorf("%s", text)
		}
		s := statusOf(t, db)
		if s.Verdict != "bad" || s.Pending != 2 || s.Database != db.Name || s.SchemaVersion != migrations.Latest || s.Notify != "gated" || len(s.Workers.Owners) != 0 || s.Problems == nil {
			t.Errorf("%+v", s)
		}
	})
	t.Run("healthy", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 1)
		startWorker(t, db, "--sink", "discard")
		pgtest.Eventually(t, func() error {
			if s := statusOf(t, db); s.Headline != "Healthy" || len(s.Workers.Owners) != 1 || s.Workers.Owners[0].Destination != "discard" {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
		if text := onTerminal(t, db, 80, "status"); !strings.HasPrefix(text, "Healthy\n") || !strings.Contains(text, "  app: discard  64/64       ok\n") {
			t.Errorf("%s", text)
		}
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
		"Delivering, with ", "\n  503 it's down\n", "\n  Holds up 1 later event of 1 aggregate.\n",
		"\n    " + retry + " --error-contains '503 it'\\''s down'\n", "\n    outbox dead list\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
	if o := outboxOn(t, db, "events", "retry", "--state", "retrying", "--error-contains", "503 it's down", "--dry-run").succeeds(t); o.stdout != "would retry 2 failed events\n" {
		t.Errorf("it says %s", o.stdout)
	}
}
