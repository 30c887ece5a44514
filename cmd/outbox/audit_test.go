package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 3)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() - interval '31 days' WHERE id = ANY ($1)", ids[:2])
	says := func(want string, args ...string) {
		t.Helper()
		if o := outboxOn(t, db, args...).succeeds(t); o.stdout != want {
			t.Errorf("%q says %q, want %q", args, o.stdout, want)
		}
	}

	for _, command := range []string{"audit backfill", "audit backfill --dry-run", "archive --require-audit", "run --sink discard --audit"} {
		outboxOn(t, db, strings.Fields(command)...).fails(t, cli.ExitFailure,
			"there is no table audit.events: run `outbox audit create`, or add the output of `outbox audit sql`")
	}
	says("created audit.events\n", "audit", "create")
	says("audit.events exists already\n", "audit", "create")
	outboxOn(t, db, "archive").fails(t, cli.ExitFailure, "did not delete 2 events without a copy in audit.events: run `outbox audit backfill`")
	says("would copy 2 events\n", "audit", "backfill", "--dry-run")
	says("copied 2 events\n", "audit", "backfill")
	says("copied 0 events\n", "audit", "backfill")
	says("deleted 2 events\n", "archive", "--require-audit")
	if n := query[int](t, db, "SELECT count(*) FROM audit.events"); n != 2 {
		t.Errorf("%d copies", n)
	}
	if sql := outboxOn(t, db, "audit", "sql").succeeds(t).stdout; !strings.Contains(sql, "CREATE SCHEMA IF NOT EXISTS audit;\n") || !strings.Contains(sql, "CREATE TABLE audit.events") {
		t.Errorf("%q", sql)
	}
}
