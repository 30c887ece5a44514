package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

const beforeTheMirror = 28

// storedFailures returns a database of schema 28 with failures of every kind. Each event's type
// says what has happened to it.
func storedFailures(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	expect.NoError(t, migrations.UpTo(t.Context(), config(t, db), beforeTheMirror))
	exec(t, db, `INSERT INTO events.outbox_subscriber (name, group_name, types, since)
		VALUES ('shop/crm', 'shop', '{*}', '-infinity'), ('shop/mail', 'shop', '{*}', '-infinity')`,
		`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at, retry_count, last_error, next_retry_at)
		SELECT id, 'order', gen_random_uuid(), kind, '{}', published, count, error, due::timestamptz FROM (VALUES
			(1, 'adopted', NULL, 12, 'gave up', 'infinity'), (2, 'pending', NULL, 0, NULL, NULL),
			(3, 'retried', NULL, 0, NULL, NULL), (4, 'dead', NULL, 0, NULL, NULL),
			(5, 'resent', NULL, 0, NULL, NULL), (6, 'published', now(), 0, NULL, NULL)
		) e (id, kind, published, count, error, due)`,
		"UPDATE events.outbox_meta SET adopted_up_to = 1",
		`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, name, aggregate_type, aggregate_id, false, count, error, due::timestamptz FROM (VALUES
			(3, 'shop/crm', 2, 'slow', '2030-01-01'), (3, 'shop/mail', 15, 'down', '2031-01-01'),
			(4, 'shop/crm', 3, 'refused', 'infinity'), (4, 'shop/mail', 7, 'down', '2031-01-01'),
			(5, 'shop/mail', 0, NULL, '2030-01-01'), (6, 'shop/mail', 10, 'refused', 'infinity')
		) w (id, name, count, error, due) JOIN events.outbox USING (id)`)
	return db
}

// retryColumns describes each event's retry columns, with the year of next_retry_at.
func retryColumns(t *testing.T, db *pgtest.DB) []string {
	t.Helper()
	return query[[]string](t, db, `SELECT array_agg(
		concat_ws(' ', event_type, retry_count, last_error, extract(year FROM next_retry_at)) ORDER BY id) FROM events.outbox`)
}

func owedRows(t *testing.T, db *pgtest.DB) []string {
	t.Helper()
	return query[[]string](t, db, `SELECT array_agg(
		concat_ws(' ', outbox_id, subscriber, retry_count, last_error, extract(year FROM next_retry_at)) ORDER BY outbox_id, subscriber)
		FROM events.outbox_owed`)
}

// Down keeps retry_count and last_error. Without a next_retry_at, schema 28 takes them for history.
func TestMigrationMirrorsStoredFailures(t *testing.T) {
	t.Parallel()
	db := storedFailures(t)
	owed := owedRows(t, db)
	for range 2 {
		up(t, db)
		expect.List(t, "retry columns after Up", retryColumns(t, db), []string{
			"adopted 12 gave up Infinity", "pending 0", "retried 9 down 2031", "dead 10 refused Infinity", "resent 0", "published 0",
		})
		expect.List(t, "owed rows after Up", owedRows(t, db), append([]string{"1 own-poller 12 gave up Infinity"}, owed...))

		down(t, db, beforeTheMirror)
		expect.List(t, "retry columns after Down", retryColumns(t, db), []string{
			"adopted 12 gave up Infinity", "pending 0", "retried 9 down", "dead 10 refused", "resent 0", "published 0",
		})
		expect.List(t, "owed rows after Down", owedRows(t, db), owed)
	}
}

// A standby may wait for the event's type, which only a worker can tell.
func TestMigrationLeavesUnclaimedEventsToTheWorkers(t *testing.T) {
	t.Parallel()
	db := storedFailures(t)
	exec(t, db, "UPDATE events.outbox_subscriber SET types = '{dead}', patterns = '{dead}'", `INSERT INTO events.outbox_owed
		SELECT id, '', aggregate_type, aggregate_id, false, 10, 'no subscriber', 'infinity'
		FROM events.outbox WHERE event_type = 'pending'`)
	up(t, db)
	expect.Equal(t, "retry columns", retryColumns(t, db)[1], "pending 0")
	expect.Equal(t, "owed row", owedRows(t, db)[1], "2  10 no subscriber Infinity")
}

func TestMigrationLeavesTheColumnsToARowReader(t *testing.T) {
	t.Parallel()
	db := storedFailures(t)
	exec(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('own-poller')",
		"UPDATE events.outbox SET retry_count = 1, next_retry_at = '2032-01-01' WHERE event_type = 'pending'")
	columns := retryColumns(t, db)
	owed := owedRows(t, db)
	unchanged := func(step string) {
		t.Helper()
		expect.List(t, "retry columns after "+step, retryColumns(t, db), columns)
		expect.List(t, "owed rows after "+step, owedRows(t, db), owed)
	}
	up(t, db)
	unchanged("Up")
	down(t, db, beforeTheMirror)
	unchanged("Down")
}

// Schema 28 has no row for the unnamed group, and its workers would list that group twice.
func TestDownRestoresSchema28(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	expect.NoError(t, migrations.UpTo(t.Context(), config(t, db), beforeTheMirror))
	before := catalog(t, db)
	up(t, db)
	exec(t, db, "INSERT INTO events.outbox_group (name, number, stamps) VALUES ('', 0, true), ('shop', 1, false)")
	down(t, db, beforeTheMirror)
	assertCatalog(t, before, catalog(t, db))
	expect.Items(t, "groups after Down", query[[]string](t, db, "SELECT array_agg(name) FROM events.outbox_group"), "shop")
}
