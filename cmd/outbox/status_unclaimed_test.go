package main

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// The query DeadEvents recognises a dead letter without a subscriber by the start of its error.
// Each writer of that error has a row here.
func TestStatusRecognisesUnclaimedEvents(t *testing.T) {
	t.Parallel()
	const (
		run       = "run --once --sink mail=discard --sink-types mail=Paid --log-level error"
		publish   = "SELECT events.publish('order', 1, 'Misspelt');"
		deadInRow = "UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity', last_error = "
		oldError  = `'no subscriber for event type "Misspelt" in this worker'`
	)
	for name, c := range map[string]struct {
		inRow     string // a failure that the event has before the first subscriber registers
		sql, line string
		unclaimed bool
	}{
		"a worker finds no subscriber":         {line: run, unclaimed: true},
		"a worker of schema 10 has found none": {inRow: oldError, unclaimed: true},
		"a retry finds none":                   {inRow: "'timeout'", line: "dead retry 1 --yes", unclaimed: true},
		"the retired poller leaves an event": {
			sql:  "INSERT INTO events.outbox_subscriber (name) VALUES ('own-poller')",
			line: "subscriber forget own-poller", unclaimed: true,
		},
		"an earlier release has failed": {inRow: "'timeout'"},
		"a failure has no error":        {inRow: "NULL"},
		"a handler has returned the same words": {sql: `INSERT INTO events.outbox_owed
			SELECT id, 'app/mail', aggregate_type, aggregate_id, false, 10, ` + oldError + `, 'infinity' FROM events.outbox`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			if c.inRow != "" {
				db.Exec(t, publish+deadInRow+c.inRow)
				advises(t, db, run)
			} else {
				advises(t, db, run)
				db.Exec(t, publish+c.sql)
			}
			if c.line != "" {
				advises(t, db, c.line)
			}
			want := "retries or discards"
			if c.unclaimed {
				want = "To ignore a type"
			}
			advises(t, db, "status", "1 dead letter", want)
		})
	}
}
