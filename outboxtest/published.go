package outboxtest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox"
)

// PublishedEvent is an event with its decoded data.
type PublishedEvent[T any] struct {
	*outbox.Event
	Data T
}

// Published returns the events of a definition, oldest first, whether they are delivered or not. db
// is a [DB], or a transaction that has published and is still open.
func Published[T any](t testing.TB, db outbox.Querier, d *outbox.Definition[T]) []PublishedEvent[T] {
	t.Helper()
	return published(t, onPGX(db), d)
}

// PublishedSQL is [Published] for database/sql.
func PublishedSQL[T any](t testing.TB, db outbox.SQLQuerier, d *outbox.Definition[T]) []PublishedEvent[T] {
	t.Helper()
	return published(t, onSQL(db), d)
}

// RequirePublished ends the test unless one event of the definition has this data, for the
// aggregate with this key. Other events may be there too. The data is compared as JSON.
func RequirePublished[T any](t testing.TB, db outbox.Querier, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	requirePublished(t, onPGX(db), d, key, want)
}

// RequirePublishedSQL is [RequirePublished] for database/sql.
func RequirePublishedSQL[T any](t testing.TB, db outbox.SQLQuerier, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	requirePublished(t, onSQL(db), d, key, want)
}

// query returns the only value of a query, a text.
type query func(ctx context.Context, sql string) (string, error)

func onPGX(db outbox.Querier) query {
	return func(ctx context.Context, sql string) (text string, err error) {
		err = db.QueryRow(ctx, sql).Scan(&text)
		return text, err
	}
}

func onSQL(db outbox.SQLQuerier) query {
	return func(ctx context.Context, sql string) (text string, err error) {
		err = db.QueryRowContext(ctx, sql).Scan(&text)
		return text, err
	}
}

// events returns all events.
func events(t testing.TB, q query) []*outbox.Event {
	t.Helper()
	text, err := q(t.Context(), `SELECT COALESCE(json_agg(o ORDER BY o.id), '[]')::text
		FROM (SELECT outbox.*, namespace FROM events.outbox, events.outbox_meta) o`)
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

func published[T any](t testing.TB, q query, d *outbox.Definition[T]) []PublishedEvent[T] {
	t.Helper()
	return decode(t, events(t, q), d)
}

// decode returns those of the events that are of the definition.
func decode[T any](t testing.TB, all []*outbox.Event, d *outbox.Definition[T]) (list []PublishedEvent[T]) {
	t.Helper()
	for _, e := range all {
		if e.Type != d.Type() {
			continue
		}
		data, err := d.Decode(e)
		if err != nil {
			t.Fatalf("outboxtest: %s of %s: %v", e.Type, name(e), err)
		}
		list = append(list, PublishedEvent[T]{e, data})
	}
	return list
}

func requirePublished[T any](t testing.TB, q query, d *outbox.Definition[T], key any, want T) {
	t.Helper()
	all := events(t, q)
	wanted := Event(t, d.Message(key, want))
	what := fmt.Sprintf("%s of %s %v", d.Type(), d.AggregateType(), key)
	var found int
	var others []string // events of the aggregate with other data
	for _, e := range decode(t, all, d) {
		if e.AggregateType != wanted.AggregateType || e.AggregateID != wanted.AggregateID {
			continue
		}
		if wrong := differences(Event(t, d.Message(key, e.Data)).Data, wanted.Data); wrong == nil {
			found++
		} else {
			others = append(others, strings.Join(wrong, "\n"))
		}
	}
	switch {
	case found == 1:
	case found > 1:
		t.Fatalf("%s was published %d times with this data", what, found)
	case len(others) > 0:
		t.Fatalf("%s was published with other data:\n%s", what, strings.Join(others, "\nand:\n"))
	case len(all) == 0:
		t.Fatalf("%s was not published, nor was any other event. Was the transaction committed?", what)
	default:
		t.Fatalf("%s was not published. These events were:\n%s", what, summary(all))
	}
}

// name names an event's aggregate.
func name(e *outbox.Event) string { return e.AggregateType + " " + e.AggregateKey() }

// summary lists the last events.
func summary(all []*outbox.Event) string {
	const (
		most  = 20
		width = 200
	)
	var text strings.Builder
	if left := len(all) - most; left > 0 {
		fmt.Fprintf(&text, "  … %d more\n", left)
		all = all[left:]
	}
	for _, e := range all {
		fmt.Fprintf(&text, "  %s of %s: %.*s\n", e.Type, name(e), width, e.Data)
	}
	return strings.TrimSuffix(text.String(), "\n")
}
