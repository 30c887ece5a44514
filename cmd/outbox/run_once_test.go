package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestRunOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 3)
	db.Exec(t, "SELECT events.schedule('k', '2100-01-01 12:00:30Z', 'order', '1', 'Due', '{}')")
	o := outboxOn(t, db, "run", "--once", "--sink", "stdout")
	if o.code != cli.ExitOK || strings.Count(o.stdout, "\n") != 3 || !strings.Contains(o.stderr, `"delivered":3,"failed":0,"next_due":"2100-01-01T12:00:`) {
		t.Errorf("%+v", o)
	}
	outboxOn(t, db, "run", "--once", "--sink", "stdout", "--archive-at", "04:00").fails(t, cli.ExitUsage, "outbox archive")
	startWorker(t, db, "--sink", "stdout")
	outboxOn(t, db, "run", "--once", "--sink", "stdout", "--log-level", "error").fails(t, cli.ExitBusy, "another worker")
}
