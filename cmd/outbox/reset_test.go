package main

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/pause"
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
	outboxOn(t, db, "subscriber", "replay", "out", "--since", "30d", "--yes").succeeds(t)
	execSQL(t, db, "SELECT events.publish('test', 1, 'OfStaging')")
	for _, w := range workers {
		if sent := w.stdout.waitFor(t, contains("OfStaging")); strings.Contains(sent, "InvoicePaid") {
			t.Errorf("the copy sent %s", sent)
		}
	}
}

// superuserSession describes a superuser's session beside an owner who is not a superuser.
type superuserSession struct {
	sql     string
	repeats bool   // the session keeps running sql
	service bool   // an ordinary role's service is connected too
	refusal string // a part of the error, or "" if the copy is reset
}

func TestResetCopyBesideASuperuser(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	var cases sync.WaitGroup // The cases mostly wait, as in TestResetCopyBesideSessions.
	defer cases.Wait()
	for name, c := range map[string]superuserSession{
		"an idle monitor": {sql: "SELECT"},
		"a busy monitor":  {sql: "SELECT count(*) FROM pg_stat_activity", repeats: true},
		"a publisher":     {sql: "SELECT events.publish('order', 1, 'Paid')", repeats: true, refusal: "may be production"},
	} {
		cases.Go(func() { t.Run(name, c.check) })
	}
}

func TestResetCopyRefusesASuperuserAtWork(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]superuserSession{
		"a worker":                {sql: "SET application_name = 'outbox/owner'", refusal: "1 other session"},
		"an open transaction":     {sql: "BEGIN", refusal: "1 other session"},
		"a service and a monitor": {sql: "SELECT", service: true, refusal: "1 other session"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.check(t)
		})
	}
}

func (c superuserSession) check(t *testing.T) {
	db := pgtest.Database(t)
	insert(t, db, 4)
	role, owner := db.AsWorker(t)
	db.Exec(t, "GRANT pg_monitor TO "+role)
	db.Pool.Reset()
	if c.service {
		owner.Connect(t)
	}
	superuser := db.Connect(t)
	_, err := superuser.Exec(t.Context(), c.sql)
	expect.NoError(t, err)
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	serving.Go(func() {
		for c.repeats && ctx.Err() == nil {
			_, _ = superuser.Exec(t.Context(), c.sql)
			_ = pause.For(ctx, 230*time.Millisecond) // the pace of its requests
		}
	})

	reset := func(name string) outcome {
		return execute(t, "", nil, "reset-copy", "--database-url", owner.URL, "--confirm", name)
	}
	if c.refusal != "" {
		reset(db.Name).fails(t, cli.ExitFailure, c.refusal, "nothing was changed")
		return
	}
	reset("").fails(t, cli.ExitUsage, "superuser", "--confirm")
	reset(db.Name).succeeds(t)
	expect.Equal(t, "events in the copy", query[int](t, db, "SELECT count(*) FROM events.outbox"), 0)
}
