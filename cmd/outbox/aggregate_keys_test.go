package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestCommandsShowAndTakeOwnKeys(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "SELECT events.publish('invoice', k, 'Paid') FROM unnest($1::text[]) k", append([]string{"2026/17"}, hostile...))
	for _, line := range []string{"events list --aggregate invoice/2026/17", "tail --follow=false --aggregate invoice/2026/17", "events show 1"} {
		if o := outboxOn(t, db, strings.Fields(line)...).succeeds(t); !strings.Contains(o.stdout, "invoice/2026/17") || strings.Count(o.stdout, "invoice/") != 1 {
			t.Errorf("%s: %s", line, o.stdout)
		}
	}
	outboxOn(t, db, "events", "show", "invoice/2026/17").fails(t, cli.ExitUsage, "--aggregate invoice/2026/17")
	shownLines(t, onTerminal(t, db, 160, "events", "list"), 160)
}

func TestPublishTakesOwnKeys(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "publish", "--aggregate-type", "order", "--aggregate-id", "42", "--type", "Paid", "--data", "{}").succeeds(t)
	execute(t, `{"aggregate_type": "order", "aggregate_id": 42, "type": "Paid", "data": {}}`, []string{"DATABASE_URL=" + db.URL}, "publish").succeeds(t)
	if n := query[int](t, db, `SELECT count(*) FROM events.outbox
		WHERE aggregate_id = events.aggregate_id('order', 42) AND payload #>> '{metadata,aggregate_key}' = '42'`); n != 2 {
		t.Errorf("%d events have the key", n)
	}
}

func TestPublishTellsKeysFromUUIDs(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	digits := strings.ReplaceAll(invoice, "-", "")
	for _, given := range []string{strings.ToUpper(invoice), "a" + invoice + "7", digits, "{" + invoice + "}", "urn:uuid:" + invoice} {
		line := `{"aggregate_type": "order", "aggregate_id": "` + given + `", "type": "Paid", "data": {}}` + "\n"
		outboxOn(t, db, "publish", "--aggregate-type", "order", "--aggregate-id", given, "--type", "Paid", "--data", "{}").succeeds(t)
		execute(t, line+line, []string{"DATABASE_URL=" + db.URL}, "publish").succeeds(t)
		const want = 3
		eventually(t, db, want, "SELECT count(*) FROM events.outbox")
		if n := query[int](t, db, `WITH gone AS (DELETE FROM events.outbox RETURNING aggregate_id)
			SELECT count(*) FROM gone WHERE aggregate_id = events.aggregate_id('order', $1::text)`, given); n != want {
			t.Errorf("%d events are about %s, want %d", n, given, want)
		}
	}
}
