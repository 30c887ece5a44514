package db_test

import (
	"fmt"
	"testing"
)

// insertOwed adds an owed row for theEvent, in the way that every release does.
func insertOwed(name string, onward bool) string {
	return fmt.Sprintf(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, '%s', aggregate_type, aggregate_id, %t FROM events.outbox WHERE id = %d
		ON CONFLICT DO NOTHING`, name, onward, theEvent)
}

// A replay also stands for the later events, which would be lost if an existing row won.
func TestReplayReplacesAnOwedRow(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, owes(crm, theEvent, retry), owes(mail, earlierEvent, retry))
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"nothing is owed", nil, "replay"},
		{"a retry keeps its attempts", given{owes(mail, theEvent, retry)}, "replay 2 (old)"},
		{"a dead letter starts afresh", given{owes(mail, theEvent, deadLetter)}, "replay"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, append(c.given, insertOwed(mail, true))...)
			wantProgress(t, tx, mail, theEvent, c.want)
			wantProgress(t, tx, crm, theEvent, "retry 2 (old)")
			wantProgress(t, tx, mail, earlierEvent, "retry 2 (old)")
		})
	}
}

// Workers of earlier releases know nothing of named groups, so a trigger checks their rows.
func TestWantedEventIsNotOwedToNobody(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	for _, c := range []struct{ name, eventType, want string }{
		{"a named group wants the type", "Placed", ""},
		{"no group wants the type", "Paid", "resend"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, eventHas(theEvent, "event_type = '"+c.eventType+"'"), insertOwed(nobody, false))
			wantProgress(t, tx, nobody, theEvent, c.want)
		})
	}
}
