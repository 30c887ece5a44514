package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
)

func TestSubscriberList(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	shows := func(format string, texts ...string) {
		t.Helper()
		output := onTerminal(t, db, 80, "subscriber", "list", "-o", format)
		for _, want := range texts {
			if !strings.Contains(words.SingleSpaced(output), want) {
				t.Errorf("no %q in %s", want, output)
			}
		}
	}
	shows("text", "no subscribers: no worker has run yet")
	shows("json", `"subscribers": []`)

	// A canary adds a type to mail, and the subscriber audit.
	startWorker(t, db, "--group", "shop", "--sink", "mail=discard", "--sink-types", "mail=Placed,Sent*")
	startWorker(t, db, "--group", "shop", "--sink", "mail=discard", "--sink", "audit=discard",
		"--sink-types", "mail=Placed,Sent*,Paid audit=Closed")
	outboxOn(t, db, "run", "--once", "--group", "search", "--sink", "index=discard")
	ids := insert(t, db, 3)
	lackedBy(t, db, ids[0], "search/index", "10", "infinity")
	shows("wide", "SUBSCRIBER STATE LAG DEAD TYPES WAITS FOR search/index no worker 2 1 * - "+
		"shop/audit awaited 0 0 - Closed shop/mail ok 0 0 Placed, Sent* Paid")
	shows("json",
		`"name": "search/index", "group": "search", "state": "no worker", "types": [ "*" ], "awaited_types": [], `+
			`"lacks": 2, "lacks_at_least": false, "dead": 1, "dead_at_least": false`,
		`"name": "shop/audit", "group": "shop", "state": "awaited", "types": [], "awaited_types": [ "Closed" ]`)

	for _, text := range hostile {
		execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, types) VALUES ($1, ARRAY[$1])", text)
	}
	for _, width := range []int{50, 80, 120} {
		shownLines(t, onTerminal(t, db, width, "subscriber", "list"), width)
	}
}
