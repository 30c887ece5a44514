package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestUnseenTypesAreNamed(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	startWorker(t, db, "--group", "billing", "--sink", "ledger=discard", "--sink-types", "ledger=InvoicePayed,<b>")
	names := func(want string) {
		t.Helper()
		for _, command := range []string{"doctor", "catalogue"} {
			text := onTerminal(t, db, 200, command) // It also requires the exit code 0.
			if !strings.Contains(text, want) {
				t.Errorf("%s: no %q in %s", command, want, text)
			}
		}
	}
	const note = `billing/ledger subscribes to "InvoicePayed", which no worker has seen in the last 30 days.`
	names(note + "\n")

	insert(t, db, 1)
	outboxOn(t, db, "run", "--once", "--group", "relay", "--since", "1h", "--sink", "discard")
	startWorker(t, db, "--group", "relay", "--sink", "discard")
	names(note + ` Did you mean "InvoicePaid"?`)

	page := outboxOn(t, db, "catalogue").succeeds(t).stdout
	if !strings.Contains(page, `"\<b>"`) {
		t.Errorf("the type is not escaped: %s", page)
	}
}
