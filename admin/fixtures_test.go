package admin_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// databaseWithEvents returns a database with one event for each of states. The events have the ids
// 1, 2, … and belong to one aggregate.
func databaseWithEvents(t *testing.T, states ...string) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	for _, state := range states {
		addEvent(t, db, 1, state)
	}
	return db
}

// registerSubscribers registers subscribers of the event type Placed, as their workers would. A
// name of the form "group/name" also registers the group.
func registerSubscribers(t *testing.T, db *pgtest.DB, names ...string) {
	t.Helper()
	exec(t, db, `INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since)
		SELECT n, COALESCE(substring(n FROM '(.*)/'), ''), '{Placed}', '{Placed}', CASE WHEN n ~ '/' THEN '-infinity' ELSE 'infinity' END::timestamptz
		FROM unnest($1::text[]) n`, names)
	exec(t, db, eventsdb.RestoreGroups)
}

// markHandled sets the subscriber's bits in events.outbox_mark. The ids must be below 1,024.
func markHandled(t *testing.T, db *pgtest.DB, subscriber string, ids ...int64) {
	t.Helper()
	exec(t, db, `INSERT INTO events.outbox_mark AS m SELECT $1, 0, bit_or(set_bit(0::bit(1024), id, 1)) FROM unnest($2::int[]) id
		ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, subscriber, ids)
}

// addOwedFailure records a failed delivery as a worker does: with a mark, and a row in
// events.outbox_owed. owedState is a constant such as owedDead.
func addOwedFailure(t *testing.T, db *pgtest.DB, subscriber string, id int64, owedState string) {
	t.Helper()
	markHandled(t, db, subscriber, id)
	exec(t, db, "INSERT INTO events.outbox_owed SELECT id, $2, aggregate_type, aggregate_id, false, "+owedState+" FROM events.outbox WHERE id = $1", id, subscriber)
}

// assertOwedRows checks the content of events.outbox_owed. A row is written as "ID SUBSCRIBER",
// followed by "onward" if it covers the aggregate's later events, and by "dead" or "later" if it is
// not due.
func assertOwedRows(t *testing.T, db *pgtest.DB, want ...string) {
	t.Helper()
	got := queryValue[[]string](t, db, `SELECT ARRAY(SELECT concat_ws(' ', outbox_id, subscriber, CASE WHEN onward THEN 'onward' END,
		CASE WHEN next_retry_at = 'infinity' THEN 'dead' WHEN next_retry_at > now() THEN 'later' END) FROM events.outbox_owed ORDER BY outbox_id, subscriber)`)
	if !slices.Equal(got, want) {
		t.Errorf("owed rows are %q, want %q", got, want)
	}
}

// addSubscribers registers subscribers of all event types. A name of the form "group/name" also
// registers the group.
func addSubscribers(t *testing.T, db *pgtest.DB, names ...string) {
	t.Helper()
	for _, name := range names {
		exec(t, db, "INSERT INTO events.outbox_subscriber (name, types) VALUES ($1, '{*}')", name)
		if group, _, named := strings.Cut(name, "/"); named {
			exec(t, db, "INSERT INTO events.outbox_group SELECT $1, count(*) + 1 FROM events.outbox_group ON CONFLICT DO NOTHING", group)
			exec(t, db, "UPDATE events.outbox_subscriber SET group_name = $2, since = '-infinity' WHERE name = $1", name, group)
		}
	}
}

// setBits marks events as handled by subscriber. The argument where is an SQL condition that
// selects the events, and its parameters start at $2.
func setBits(t *testing.T, db *pgtest.DB, subscriber, where string, args ...any) {
	t.Helper()
	exec(t, db, `INSERT INTO events.outbox_mark AS m
		SELECT $1, id >> 10, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1)) FROM events.outbox WHERE `+where+` GROUP BY 2
		ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, append([]any{subscriber}, args...)...)
}

// eventStates returns the state of every event, by id.
func eventStates(t *testing.T, db *pgtest.DB) map[int64]states.State {
	t.Helper()
	list, err := admin.List(t.Context(), db.Pool, admin.Filter{State: states.All}, states.Page{Limit: 10_000})
	if err != nil {
		t.Fatal(err)
	}
	byID := make(map[int64]states.State)
	for _, e := range list.Events {
		byID[e.ID] = e.State
	}
	return byID
}

// findParts calls [admin.Find], and fails the test on an error.
func findParts(t *testing.T, db admin.DB, f admin.Filter) []states.Part {
	t.Helper()
	parts, err := admin.Find(t.Context(), db, f)
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

// wholeEvents returns an [states.Part] for each id that selects the event as a whole, rather than
// its delivery to one subscriber.
func wholeEvents(ids ...int64) (parts []states.Part) {
	for _, id := range ids {
		parts = append(parts, states.Part{Event: id})
	}
	return parts
}

// owedRows returns the deliveries in events.outbox_owed, and whether each one is due.
func owedRows(t *testing.T, db *pgtest.DB) map[states.Part]bool {
	t.Helper()
	rows, err := db.Pool.Query(t.Context(), "SELECT outbox_id, subscriber, next_retry_at <= now() FROM events.outbox_owed")
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	list := make(map[states.Part]bool)
	for rows.Next() {
		var p states.Part
		var due bool
		if err := rows.Scan(&p.Event, &p.Subscriber, &due); err != nil {
			t.Fatal(err)
		}
		list[p] = due
	}
	return list
}

func readOverview(t *testing.T, db *pgtest.DB) *admin.Overview {
	t.Helper()
	o, err := admin.Look(t.Context(), db.Pool)
	if err != nil {
		t.Fatal(err)
	}
	return o
}
