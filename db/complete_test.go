package db_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// A transactional handler may commit only if its event is still undelivered to the subscriber.
func TestComplete(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, subscribes(crm), subscribes(legacy))
	rowReader := subscriberHas(legacy, readsRows)
	marked := hasMarked(mail, theEvent)
	published := eventHas(theEvent, isPublished)
	fetchedAt := func(seconds int64) string { return fmt.Sprintf("SET LOCAL outbox.occurred_at = '%d000000'", seconds) }
	for _, c := range []struct {
		name       string
		subscriber string
		given      given
		wantFirst  string
	}{
		{"a pending event", mail, nil, "true"},
		{"an event with a receipt", mail, given{hasReceipt(mail, theEvent)}, "false"},
		{"a marked event", mail, given{marked}, "false"},
		{"another subscriber has handled it", mail, given{hasReceipt(crm, theEvent), hasMarked(crm, theEvent)}, "true"},
		{"other events are marked", mail, given{hasMarked(mail, sameBit), hasMarked(mail, laterEvent)}, "true"},
		{"a published event", mail, given{published}, "true"},
		{"a published event in the unnamed group", legacy, given{published}, "true"},
		{"a row reader's pending event", legacy, given{rowReader}, "true"},
		{"a row reader's published event", legacy, given{rowReader, published}, "false"},

		{"a retry", mail, given{marked, owes(mail, theEvent, retry)}, "true"},
		{"a dead letter", mail, given{marked, owes(mail, theEvent, deadLetter)}, "false"},
		{"another subscriber's retry", mail, given{marked, owes(crm, theEvent, retry)}, "false"},
		{"an earlier event's retry", mail, given{marked, owes(mail, earlierEvent, retry)}, "false"},
		{"a replay from an earlier event", mail, given{marked, owes(mail, earlierEvent, replay)}, "true"},
		{"a replay from a later event", mail, given{marked, owes(mail, laterEvent, replay)}, "false"},
		{"replays of other aggregates", mail, given{marked, owes(mail, otherKind, replay), owes(mail, otherOrder, replay)}, "false"},

		{"the event has the fetched time", mail, given{fetchedAt(theEvent)}, "true"},
		{"the id was reused", mail, given{fetchedAt(1)}, "NULL"},
	} {
		t.Run(c.name, func(t *testing.T) {
			const complete = "SELECT COALESCE(first::text, 'NULL') FROM events.outbox_complete($1, $2)"
			tx := begin(t, d, c.given...)
			first := value[string](t, tx, complete, theEvent, c.subscriber)
			if first != c.wantFirst {
				t.Errorf("first = %s, want %s", first, c.wantFirst)
			}
			again := value[string](t, tx, complete, theEvent, c.subscriber)
			if again == "true" {
				t.Error("a second call is the first too, want it refused: the handler would take effect twice")
			}
		})
	}

	for _, c := range []struct{ name, given, want string }{
		{"an older snapshot could miss a delivery", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "0A000"},
		{"the event does not exist", eventHas(theEvent, "id = 1"), "P0002"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := begin(t, d, c.given).Exec(t.Context(), "SELECT events.outbox_complete($1, $2)", theEvent, mail)
			wantSQLState(t, err, c.want, c.name)
		})
	}
}

func TestUnsettledReceipts(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, subscribes(crm), hasReceipt(mail, theEvent))
	for _, c := range []struct {
		name       string
		subscriber string
		given      given
		want       bool
	}{
		{"a receipt", mail, nil, true},
		{"only others have receipts", crm, nil, false},
		{"a type that the subscriber does not want", mail, given{subscriberHas(mail, otherTypes)}, false},
		{"an excluded type", mail, given{subscriberHas(mail, otherTypes), eventHas(theEvent, "event_type = 'Paid'")}, false},
		{"a retry", mail, given{owes(mail, theEvent, retry)}, true},
		{"a dead letter", mail, given{owes(mail, theEvent, deadLetter)}, false},
		{"a replay", mail, given{owes(mail, theEvent, replay)}, false},
		{"other dead letters", mail, given{owes(crm, theEvent, deadLetter), owes(mail, laterEvent, deadLetter)}, true},
		{"the retry columns do not count", mail, given{eventHas(theEvent, isDead)}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			params := eventsdb.UnsettledReceiptsParams{Subscriber: c.subscriber, Excluded: []string{"Paid"}}
			listed := must(eventsdb.New(begin(t, d, c.given...)).UnsettledReceipts(t.Context(), params))(t)
			if got := slices.Contains(listed, theEvent); got != c.want {
				t.Errorf("the event is listed = %t, want %t", got, c.want)
			}
		})
	}
}
