package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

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
