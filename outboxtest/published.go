package outboxtest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox"
)

// PublishedEvent is an event with its decoded data.
type PublishedEvent[T any] struct {
	*outbox.Event
	Data T
}

// Published returns the events of type d, oldest first, whether or not they have been delivered. db
// is a [DB], or an open transaction whose uncommitted events you want to see.
func Published[T any](t testing.TB, db outbox.Querier, d *outbox.Definition[T]) []PublishedEvent[T] {
	t.Helper()
	return decode(t, readEvents(t, db.QueryRow(t.Context(), eventsSQL)), d)
}

// PublishedSQL is [Published] for database/sql.
func PublishedSQL[T any](t testing.TB, db outbox.SQLQuerier, d *outbox.Definition[T]) []PublishedEvent[T] {
	t.Helper()
	return decode(t, readEvents(t, db.QueryRowContext(t.Context(), eventsSQL)), d)
}

// RequirePublished fails the test unless exactly one event of type d has the data want and belongs
// to the aggregate with the given key. Other events are ignored. The data is compared as JSON, and
// a failure lists the fields that differ.
func RequirePublished[T any](t testing.TB, db outbox.Querier, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	requirePublished(t, readEvents(t, db.QueryRow(t.Context(), eventsSQL)), d, key, want)
}

// RequirePublishedSQL is [RequirePublished] for database/sql.
func RequirePublishedSQL[T any](t testing.TB, db outbox.SQLQuerier, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	requirePublished(t, readEvents(t, db.QueryRowContext(t.Context(), eventsSQL)), d, key, want)
}

// eventsSQL returns all events in the outbox as one JSON array, in id order.
const eventsSQL = `
SELECT COALESCE(json_agg(o ORDER BY o.id), '[]')::text
FROM (SELECT outbox.*, namespace FROM events.outbox LEFT JOIN events.outbox_meta ON true) o`

// readEvents reads the result of eventsSQL, from pgx or database/sql.
func readEvents(t testing.TB, result interface{ Scan(dest ...any) error }) []*outbox.Event {
	t.Helper()
	var text string
	err := result.Scan(&text)
	var rows []row
	if err == nil {
		err = json.Unmarshal([]byte(text), &rows)
	}
	if err != nil {
		t.Fatalf("outboxtest: read the events: %v", err)
	}
	list := make([]*outbox.Event, len(rows))
	for i := range rows {
		list[i] = rows[i].event()
	}
	return list
}

// decode returns the events of type d, with their data decoded.
func decode[T any](t testing.TB, all []*outbox.Event, d *outbox.Definition[T]) (list []PublishedEvent[T]) {
	t.Helper()
	for _, e := range all {
		if e.Type != d.Type() {
			continue
		}
		data, err := d.Decode(e)
		if err != nil {
			t.Fatalf("outboxtest: %s of %s: %v", e.Type, aggregateName(e), err)
		}
		list = append(list, PublishedEvent[T]{e, data})
	}
	return list
}

func requirePublished[T any](t testing.TB, all []*outbox.Event, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	wanted := Event(t, d.Message(key, want))
	subject := fmt.Sprintf("%s of %s %v", d.Type(), d.AggregateType(), key)
	var found int
	var mismatches []string // one diff for each event of the aggregate that has different data
	ofAggregate := slices.DeleteFunc(slices.Clone(all), func(e *outbox.Event) bool {
		return e.AggregateType != wanted.AggregateType || e.AggregateID != wanted.AggregateID
	})
	for _, e := range decode(t, ofAggregate, d) {
		// Encode the data again, so that an event of an older version is compared after lifting.
		got := Event(t, d.Message(key, e.Data))
		if diff := differences(got.Data, wanted.Data); diff == nil {
			found++
		} else {
			mismatches = append(mismatches, strings.Join(diff, "\n"))
		}
	}

	switch {
	case found == 1:
	case found > 1:
		t.Fatalf("%s was published %d times with this data", subject, found)
	case len(mismatches) > 0:
		t.Fatalf("%s was published with other data:\n%s", subject, strings.Join(mismatches, "\nand:\n"))
	case len(all) == 0:
		t.Fatalf("%s was not published, nor was any other event. Was the transaction committed?", subject)
	default:
		t.Fatalf("%s was not published. These events were:\n%s", subject, summary(all))
	}
}

// aggregateName formats an event's aggregate for messages, such as "order 17".
func aggregateName(e *outbox.Event) string { return e.AggregateType + " " + e.AggregateKey() }

// summary lists the most recent events, for a failure message.
func summary(all []*outbox.Event) string {
	const (
		maxEvents = 20
		width     = 200
	)
	var text strings.Builder
	if omitted := len(all) - maxEvents; omitted > 0 {
		fmt.Fprintf(&text, "  … %d more\n", omitted)
		all = all[omitted:]
	}
	for _, e := range all {
		fmt.Fprintf(&text, "  %s of %s: %.*s\n", e.Type, aggregateName(e), width, e.Data)
	}
	return strings.TrimSuffix(text.String(), "\n")
}
