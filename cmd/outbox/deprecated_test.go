package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDeprecatedList(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 3)
	args := strings.Fields("events list --state pending --type InvoicePaid --newest --after 3 --limit 1 -o json")
	got, want := outboxOn(t, db, args[1:]...).succeeds(t), outboxOn(t, db, args...).succeeds(t)
	if got != want || !strings.Contains(got.stdout, `"next_after": 2`) {
		t.Errorf("%s\nwant\n%s", got.stdout, want.stdout)
	}
}

func TestDeprecatedRate(t *testing.T) {
	t.Parallel()
	for _, rate := range []string{"0", "-1", "1001", "NaN", "fast"} {
		execute(t, "", nil, "demo", "--rate", rate).fails(t, cli.ExitUsage, "--rate", "at most 1000")
	}
	execute(t, "", nil, "demo", "--rate", "5", "--services", "2").fails(t, cli.ExitUsage, "one service")

	db := pgtest.Database(t)
	r := start(t, db, strings.NewReader(""), "demo", "--rate", "1000", "--for", "1m", "--database-url", db.URL)
	r.stdout.waitFor(t, lines(200)) // without --rate, the whole minute has 150 events
	r.stop()
	if r.ends(t) != cli.ExitOK {
		t.Error(r.stderr)
	}
}

func TestDeprecatedStatus(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	read := func() (s status.DeprecatedJSON) {
		t.Helper()
		if err := json.Unmarshal([]byte(outboxOn(t, db, "status", "-o", "json").succeeds(t).stdout), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	insert(t, db, 5)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - (3 - id) * interval '40 minutes' WHERE id <= 3")
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 1, next_retry_at = now() WHERE id = 4")
	if s := read(); s.Owner != nil || s.Due != 1 || s.LastMinute != 1 || s.LastHour != 2 || s.OldestPending == nil || len(s.AtLeast) != 0 {
		t.Errorf("without a worker: %+v", s)
	}

	worker := startWorker(t, db, inUnnamedGroup, "--sink", "discard") // These fields are older than groups.
	eventually(t, db, 5, "SELECT count(published_at) FROM events.outbox")
	if s := read(); s.Owner == nil || s.Owner.PID == 0 || s.Due != 0 || s.LastHour != 4 || s.OldestPending != nil {
		t.Errorf("with a worker: %+v", s)
	}
	worker.stop()
	worker.ends(t)

	insert(t, db, 10_002)
	if s := read(); !slices.Equal(s.AtLeast, []string{"pending"}) {
		t.Errorf("with a backlog: %+v", s)
	}
}
