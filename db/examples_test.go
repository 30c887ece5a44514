package db_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// This file has the fixture for the examples of the SQL that settles, completes, fences, stamps and
// deletes. Each example is about the event theEvent. The other events differ from it in one way.
const (
	sameBit      int64 = 6    // has its position in the block before
	otherKind    int64 = 1027 // has another aggregate_type
	otherOrder   int64 = 1028 // has another aggregate_id
	earlierEvent int64 = 1029
	theEvent     int64 = 1030
	laterEvent   int64 = 1031
)

const (
	mail   = "shop/mail" // the only subscriber that every example has
	crm    = "shop/crm"
	search = "catalogue/search"
	legacy = "legacy" // belongs to the unnamed group
	nobody = ""       // has the dead letters of events without a subscriber

	ownPoller = "own-poller" // a row reader; once it is retired, it has the adopted dead letters

	token int64 = 7 // the registration with which the worker has fetched the events
)

// These are states of an owed row, for [owes].
const (
	resend     = "retry_count = 0"
	replay     = "onward = true"
	retry      = "retry_count = 2, last_error = 'old'"
	deadLetter = retry + ", next_retry_at = 'infinity'"
)

// These are states of a subscriber, for [subscriberHas].
const (
	goneMissing = "missing_since = now()"
	otherTypes  = "patterns = '{Paid}'"
	readsRows   = "since = 'infinity'" // as a worker of schema 28 without a group leaves it
)

// given lists the statements that set up an example.
type given []string

// exampleDatabase has the subscriber mail, and six pending events of its type, Placed.
func exampleDatabase(t *testing.T) *pgtest.DB {
	t.Helper()
	d := pgtest.Database(t)
	exec(t, d.Pool, fmt.Sprintf(`
		INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT id, kind, md5(key)::uuid, 'Placed', '{}', to_timestamp(id)
		FROM (VALUES (%d, 'user', 'c'), (%d, 'user', 'a'), (%d, 'order', 'b'),
		             (%d, 'order', 'a'), (%d, 'order', 'a'), (%d, 'order', 'a')) e (id, kind, key)`,
		sameBit, otherKind, otherOrder, earlierEvent, theEvent, laterEvent),
		"INSERT INTO events.outbox_group (name, number) VALUES ('shop', 1), ('catalogue', 2)",
		subscribes(mail), register)
	return d
}

// begin sets up an example in a transaction, which is rolled back when the test ends.
func begin(t *testing.T, d *pgtest.DB, statements ...string) pgx.Tx {
	t.Helper()
	tx := must(d.Pool.Begin(t.Context()))(t)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	exec(t, tx, statements...)
	return tx
}

var register = fmt.Sprintf("UPDATE events.outbox_subscriber SET registration = %d", token)

// runCommitTriggers does what a COMMIT would, and keeps the transaction open.
const runCommitTriggers = "SET CONSTRAINTS ALL IMMEDIATE"

func subscribes(name string) string {
	group, _, named := strings.Cut(name, "/")
	if !named {
		group = ""
	}
	return fmt.Sprintf(`INSERT INTO events.outbox_subscriber (name, group_name, types, known_types, patterns, since)
		VALUES ('%s', '%s', '{Placed}', '{Placed}', '{Placed}', '-infinity')`, name, group)
}

// pollerRuns registers the service's own poller, as an adoption does.
const pollerRuns = "INSERT INTO events.outbox_subscriber (name) VALUES ('" + ownPoller + "')"

func forget(name string) string {
	return fmt.Sprintf("DELETE FROM events.outbox_subscriber WHERE name = '%s'", name)
}

func subscriberHas(name, set string) string {
	return fmt.Sprintf("UPDATE events.outbox_subscriber SET %s WHERE name = '%s'", set, name)
}

func eventHas(id int64, set string) string {
	return fmt.Sprintf("UPDATE events.outbox SET %s WHERE id = %d", set, id)
}

func hasMarked(name string, id int64) string {
	return fmt.Sprintf(`INSERT INTO events.outbox_mark AS m VALUES ('%s', %d, set_bit(0::bit(1024), %d, 1))
		ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, name, id>>10, id&1023)
}

func owes(name string, id int64, set string) string {
	return fmt.Sprintf(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, '%s', aggregate_type, aggregate_id, false FROM events.outbox WHERE id = %d;
		UPDATE events.outbox_owed SET %s WHERE subscriber = '%[1]s' AND outbox_id = %[2]d`, name, id, set)
}

func owesNothing(name string) string {
	return fmt.Sprintf("DELETE FROM events.outbox_owed WHERE subscriber = '%s'", name)
}

func hasReceipt(name string, id int64) string {
	return fmt.Sprintf("INSERT INTO events.outbox_receipt VALUES (%d, '%s')", id, name)
}

// progress describes all that is stored about a subscriber and an event, such as
// "marked, retry 2 (old), receipt".
func progress(t *testing.T, db eventsdb.DBTX, name string, id int64) string {
	t.Helper()
	return value[string](t, db, `SELECT concat_ws(', ',
		(SELECT 'marked' FROM events.outbox_mark
		 WHERE subscriber = $1 AND block = $2::bigint >> 10 AND get_bit(bits, ($2 & 1023)::int) = 1),
		(SELECT CASE WHEN onward THEN 'replay' WHEN next_retry_at = 'infinity' THEN 'dead'
		             WHEN last_error IS NULL THEN 'resend' ELSE 'retry' END
		        || COALESCE(' ' || retry_count || ' (' || last_error || ')', '')
		 FROM events.outbox_owed WHERE subscriber = $1 AND outbox_id = $2),
		(SELECT 'receipt' FROM events.outbox_receipt WHERE subscriber = $1 AND outbox_id = $2))`, name, id)
}

func wantProgress(t *testing.T, db eventsdb.DBTX, name string, id int64, want string) {
	t.Helper()
	if got := progress(t, db, name, id); got != want {
		t.Errorf("progress of %q on event %d = %q, want %q", name, id, got, want)
	}
}

// wantSQLState checks the error of a statement. The state "" means success.
func wantSQLState(t *testing.T, err error, want, why string) {
	t.Helper()
	if errtext.SQLState(err) != want || want == "" && err != nil {
		t.Errorf("error = %v, want SQLSTATE %q: %s", err, want, why)
	}
}

// eventsWhere returns the ids of the events that meet a condition, in ascending order.
func eventsWhere(t *testing.T, db eventsdb.DBTX, condition string) []int64 {
	t.Helper()
	return value[[]int64](t, db, "SELECT ARRAY(SELECT id FROM events.outbox WHERE "+condition+" ORDER BY id)")
}
