// Package backlogs writes outboxes in which events wait, for the tests of what it costs to watch
// them.
package backlogs

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// State is a reason for which events wait.
type State struct {
	Name string
	// Group is "billing", or "" for a row reader.
	Group string
	sql   string
}

// In these statements, e is an event and s a subscriber.
const (
	first        = "s.name = 'billing/s1'"
	oneAggregate = "UPDATE events.outbox SET aggregate_id = md5('')::uuid;"
	published    = "UPDATE events.outbox SET published_at = now();"
	retry        = "1, '503 Service Unavailable', now() + interval '1 hour' + e.id * interval '1 ms'"
	dead         = "10, '422 Unprocessable Entity', 'infinity'"
)

func mark(where string) string {
	return `INSERT INTO events.outbox_mark SELECT s.name, e.id >> 10, bit_or(set_bit(0::bit(1024), (e.id & 1023)::int, 1))
		FROM events.outbox e, events.outbox_subscriber s WHERE ` + where + " GROUP BY 1, 2;"
}

func owe(values, where string) string {
	return "INSERT INTO events.outbox_owed SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, false, " + values +
		" FROM events.outbox e, events.outbox_subscriber s WHERE " + where + ";"
}

func failInRow(values, where string) string {
	return "UPDATE events.outbox e SET (retry_count, last_error, next_retry_at) = (" + values + ") WHERE " + where + ";"
}

var processed = read + published

var read = mark("true") + `UPDATE events.outbox_subscriber SET (unread, anchor_id, anchor_at) =
	(SELECT int8multirange(int8range(id + 1, NULL)), id, occurred_at FROM events.outbox ORDER BY id DESC LIMIT 1);`

// Idle has no waiting events.
var Idle = State{"idle", "billing", processed}

// All lists the states. Unless a state needs one aggregate, each event has its own.
var All = []State{
	Idle,
	{"one paused", "billing", mark("NOT "+first) + "UPDATE events.outbox_subscriber s SET paused_at = now() WHERE " + first},
	{"all down", "billing", ""},
	{"all slow", "billing", mark("e.id < (hashtext(s.name) & 511) + (hashtext(s.name || e.id) & 7)")},
	{"all starting", "billing", "UPDATE events.outbox_subscriber SET since = clock_timestamp()"},
	{"one held", "billing", oneAggregate + mark("e.id = 1 OR NOT "+first) + owe(retry, "e.id = 1 AND "+first)},
	{"all held", "billing", oneAggregate + mark("e.id = 1") + owe(retry, "e.id = 1")},
	{"one retrying", "billing", read + owe(retry, first)},
	{"all retrying", "billing", read + owe(retry, "true")},
	{"all dead", "billing", read + owe(dead, "true")},
	{"all replaying", "billing", oneAggregate + processed + owe("0, NULL, now()", "e.id = 1") + "UPDATE events.outbox_owed SET onward = true"},
	{"standby", "billing", processed + `INSERT INTO events.outbox_period
		(subscriber, number, group_name, since, served, awaited, unread, published_from)
		VALUES ('billing/new', 1, 'billing', now(), '{}', '{*}', '{[1,)}', '-infinity')`},
	{"scheduled", "billing", processed + "SELECT events.schedule(id::text, now() + interval '1 day', 'order', id::text, 'Due') FROM events.outbox"},
	{"row reader held", "", oneAggregate + failInRow(retry, "e.id = 1")},
	{"row reader retrying", "", failInRow(retry, "true")},
	{"row reader dead", "", failInRow(dead, "true")},
}

// Load returns a database in this state. The subscribers are named s1, s2 and so on, and want all
// five types of the events. A row reader is the only one.
func (s State) Load(t testing.TB, subscribers, events int) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	if s.Group == "" {
		db.Exec(t, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('s1', '{*}')")
	} else {
		db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, types, since)
			SELECT 'billing/s' || i, 'billing', '{*}', '-infinity' FROM generate_series(1, $1) i`, subscribers)
	}
	db.Exec(t, eventsdb.RestoreGroups)
	db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT i, 'order', md5(i::text)::uuid, 'Paid' || i % 5, '{}', now() - interval '1 hour' + i * interval '1 ms'
		FROM generate_series(1, $1) i`, events)
	db.Exec(t, s.sql)
	return db
}

// MeteredPool returns a pool of one connection to db, and the meter of its traffic.
func MeteredPool(t testing.TB, db *pgtest.DB) (*pgxpool.Pool, *traffic.Meter) {
	t.Helper()
	address, meter := db.Metered(t)
	config, err := pgxpool.ParseConfig(address)
	expect.NoError(t, err)
	config.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool, meter
}
