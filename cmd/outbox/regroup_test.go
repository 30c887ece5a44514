package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/pgtest"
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
	db := pgtest.Database(t)
	do := func(line string) outcome { return outboxOn(t, db, arguments(line)...) }
	do("group forget billing").fails(t, exitFailure, "no worker has run yet")
	do("group rename billing").fails(t, exitUsage, "give GROUP and NEW-NAME")
	do("group rename '' Billing").fails(t, exitUsage, `"Billing" is no name for a group`)
	worker := startWorker(t, db, "--sink", "out=stdout")
	insert(t, db, 1)
	worker.stdout.waitFor(t, lines(1))
	do("group rename '' billing").fails(t, exitFailure, "a worker of the group is running")
	worker.stop()
	worker.ends(t)

	insert(t, db, 2)
	if o := do("group rename '' billing").succeeds(t); o.stdout != "the subscribers are now billing/out\nstart their workers with --group billing\n" {
		t.Error(o.stdout)
	}
	do("migrate down").fails(t, exitFailure, "would lose the progress of these groups: billing")
	do("group forget billing").fails(t, exitFailure, "group billing has yet to get events of 2 aggregates", "--yes")
	do("subscriber forget billing/out").fails(t, exitFailure, "billing/out has yet to get events of 2 aggregates", "--yes")
	do("group forget billing --yes").succeeds(t)
	do("migrate down").succeeds(t)
}
