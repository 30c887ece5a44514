package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// arguments splits a command line. Two apostrophes are an empty argument.
func arguments(line string) []string {
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.Trim(args[i], "'")
	}
	return args
}

func TestGroupRenameAndForget(t *testing.T) {
	t.Parallel()
	const groupsVersion = 16
	db := pgtest.Database(t)
	do := func(line string) outcome { return outboxOn(t, db, arguments(line)...) }
	do("migrate up").succeeds(t)
	do("group forget billing").fails(t, cli.ExitFailure, "no worker has run yet")
	do("group rename billing").fails(t, cli.ExitUsage, "give GROUP and NEW-NAME")
	do("group rename '' Billing").fails(t, cli.ExitUsage, `invalid group name "Billing"`)
	worker := startWorker(t, db, inUnnamedGroup, "--sink", "out=stdout")
	insert(t, db, 1)
	worker.stdout.waitFor(t, lines(1))
	do("group rename '' billing").fails(t, cli.ExitFailure, "a worker of the group is running")
	worker.stop()
	worker.ends(t)

	insert(t, db, 2)
	if o := do("group rename '' billing").succeeds(t); o.stdout != "the subscribers are now billing/out\nstart their workers with --group billing\n" {
		t.Error(o.stdout)
	}
	for range migrations.Latest - groupsVersion {
		do("migrate down --yes").succeeds(t)
	}
	do("migrate down --yes").fails(t, cli.ExitFailure, "would lose the progress of these groups: billing")
	do("group forget billing").fails(t, cli.ExitFailure, "outbox migrate up")
	do("migrate up").succeeds(t)
	do("group forget billing").fails(t, cli.ExitFailure, "group billing has not received 2 events", "--yes")
	do("subscriber forget billing/out").fails(t, cli.ExitFailure, "billing/out has not received 2 events", "--yes")
	do("group forget billing --yes").succeeds(t)
	for range migrations.Latest - groupsVersion {
		do("migrate down --yes").succeeds(t)
	}
	do("migrate down --yes").succeeds(t)
}

func TestForgottenGroupsHoldNothingBack(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 3)
	execSQL(t, db, `INSERT INTO events.outbox_group VALUES ('gone', 1, false);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('old', '', 'infinity'), ('gone/a', 'gone', '-infinity');
		UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE id = 1`)
	startWorker(t, db, "--group", "search", "--sink", "stdout").stdout.waitFor(t, lines(2))
	outboxOn(t, db, "group", "forget", "").fails(t, cli.ExitFailure, "2 events, and has 1 dead letter")
	for _, name := range []string{"", "gone"} {
		outboxOn(t, db, "group", "forget", name, "--yes").succeeds(t)
	}
	eventually(t, db, 3, "SELECT count(published_at) FROM events.outbox")
	if deleted := query[int](t, db, "WITH d AS (DELETE FROM events.outbox RETURNING id) SELECT count(*) FROM d"); deleted != 3 {
		t.Errorf("%d events can be deleted, want 3", deleted)
	}
}

func TestPassLetsTheWorkerGoOn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	got := newOutput()
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("ce-type") == "Fails" {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(got, r.Header.Get("ce-outboxid"))
	}))
	t.Cleanup(hook.Close)
	execSQL(t, db, "SELECT events.publish('order', 1, type) FROM unnest('{Fails,Paid,Paid}'::text[]) type")
	startWorker(t, db, "--poll-interval", "1h", "--sink", "hook="+hook.URL)
	eventually(t, db, true, "SELECT EXISTS (SELECT FROM events.outbox_failures)")
	outboxOn(t, db, "events", "pass", "1", "--yes").succeeds(t)
	outboxOn(t, db, "dead", "discard", "1", "--yes").succeeds(t)
	eventually(t, db, false, "SELECT EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL UNION SELECT FROM events.outbox_owed)")
	if got.String() != "2\n3\n" {
		t.Errorf("the receiver got %q", got)
	}
}
