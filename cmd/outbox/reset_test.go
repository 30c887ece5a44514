package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestResetCopy(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 4)
	execSQL(t, db, `UPDATE events.outbox SET published_at = now() WHERE id < 3;
		UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE id = 3;
		INSERT INTO events.outbox_group VALUES ('search', 1), ('absent', 2);
		INSERT INTO events.outbox_subscriber (name, group_name, since)
		VALUES ('out', '', 'infinity'), ('search/out', 'search', '-infinity'), ('absent/out', 'absent', '-infinity');
		INSERT INTO events.outbox_owed SELECT id, 'out', aggregate_type, aggregate_id, true FROM events.outbox WHERE id = 1;
		SELECT events.schedule('remind/1', now(), 'invoice', 1, 'InvoicePaid');
		CREATE TABLE notes (event BIGINT REFERENCES events.outbox)`)
	const namespace = "SELECT namespace::text FROM events.outbox_meta"
	before := query[string](t, db, namespace)
	reset := func(name string) outcome {
		return execute(t, "", nil, "reset-copy", "--database-url", db.URL, "--confirm", name)
	}
	alone := func(name string) outcome { return resetCopyOf(t, db, name) }

	for _, variable := range []string{"DATABASE_URL=", "OUTBOX_DATABASE_URL="} {
		execute(t, "", []string{variable + db.URL}, "reset-copy", "--confirm", db.Name).fails(t, cli.ExitUsage, "--database-url", "variable")
	}
	reset(db.Name).fails(t, cli.ExitFailure, "may be production", "nothing was changed")
	alone("").fails(t, cli.ExitUsage, db.Name, "--confirm")
	alone("staging").fails(t, cli.ExitUsage, "nothing was changed")
	alone(db.Name).fails(t, cli.ExitFailure, `"notes"`, "nothing was changed")
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 4 {
		t.Fatalf("%d events are left after the refusals", n)
	}
	execSQL(t, db, "DROP TABLE notes")
	alone(db.Name).succeeds(t)
	if query[string](t, db, namespace) == before {
		t.Error("the copy has production's public ids")
	}
	eventually(t, db, 0, "SELECT count(*) FROM events.outbox_subscription")
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox_scheduled"); n != 0 {
		t.Errorf("the copy has %d of production's scheduled events", n)
	}

	var workers []*running
	for _, flags := range []string{inUnnamedGroup, "--group search", "--group new --since 30d"} {
		workers = append(workers, startWorker(t, db, arguments("--sink out=stdout "+flags)...))
	}
	eventually(t, db, 3, "SELECT count(*) FROM events.outbox_subscriber")
	outboxOn(t, db, "subscriber", "replay", "out", "--since", "30d").succeeds(t)
	execSQL(t, db, "SELECT events.publish('test', 1, 'OfStaging')")
	for _, w := range workers {
		if sent := w.stdout.waitFor(t, contains("OfStaging")); strings.Contains(sent, "InvoicePaid") {
			t.Errorf("the copy sent %s", sent)
		}
	}
}
