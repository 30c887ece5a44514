package db_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// These are the values that events.outbox_settle takes for an outcome.
const (
	noOwedRow = -1

	succeeded = -2
	died      = -1
	failed    = int64(time.Hour / time.Microsecond)
)

// outcome returns the parameters with which a worker settles theEvent. fetchedCount is the
// retry_count of the owed row that the worker has fetched.
func outcome(t *testing.T, db eventsdb.DBTX, name string, fetchedCount int32, result int64) eventsdb.SettleParams {
	t.Helper()
	return eventsdb.SettleParams{
		FirstIds: []int64{theEvent}, LastIds: []int64{theEvent},
		Identities: value[[]byte](t, db,
			"SELECT timestamptz_send(occurred_at) || uuid_send(aggregate_id) FROM events.outbox WHERE id = $1", theEvent),
		Server:          value[pgtype.Timestamptz](t, db, "SELECT pg_postmaster_start_time()"),
		MarkSubscribers: []string{name}, MarkBlocks: []int64{theEvent >> 10},
		MarkBits: []string{fmt.Sprintf("%02x", 0x80>>(theEvent&1023))},
		OwedIds:  []int64{theEvent}, Subscribers: []string{name},
		OldCounts: []int32{fetchedCount}, NewCounts: []int32{max(fetchedCount, 0) + 1},
		DelaysUs: []int64{result}, Errors: []string{"new"},
		Subscriber: mail, Registration: token,
	}
}

func TestSettle(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	owed := func(set string) string { return owes(mail, theEvent, set) }
	receipt := hasReceipt(mail, theEvent)
	types := func(list string) string { return subscriberHas(mail, "types = "+list) }
	for _, c := range []struct {
		name    string
		given   given
		fetched int32
		result  int64
		want    string
	}{
		{"a success sets the bit", nil, noOwedRow, succeeded, "marked"},
		{"a success ends a retry", given{owed(retry)}, 2, succeeded, "marked"},
		{"a success ends a resend", given{owed(resend)}, 0, succeeded, "marked"},
		{"a success ends a retry that has failed again elsewhere", given{owed(retry)}, 1, succeeded, "marked"},
		{"a late success keeps a resend", given{owed(resend)}, noOwedRow, succeeded, "marked, resend"},
		{"a late success of a retry keeps a resend", given{owed(resend)}, 2, succeeded, "marked, resend"},
		{"a receipt proves that a resend was served", given{owed(resend), receipt}, noOwedRow, succeeded, "marked"},
		{"a late success keeps a dead letter", given{owed(deadLetter), receipt}, 2, succeeded, "marked, dead 2 (old), receipt"},
		{"a success keeps a replay, which must run again", given{owed(replay), receipt}, 0, succeeded, "marked, replay"},

		{"a success deletes its receipt", given{receipt}, noOwedRow, succeeded, "marked"},
		{"the receipt goes under a wildcard", given{receipt, types("'{Pl*}'")}, noOwedRow, succeeded, "marked"},
		{"the receipt goes if the types are unknown", given{receipt, types("NULL")}, noOwedRow, succeeded, "marked"},
		{"the receipt of a dropped type stays", given{receipt, types("'{Paid}'")}, noOwedRow, succeeded, "marked, receipt"},
		{"an underscore is no wildcard", given{receipt, types("'{Pl_ced}'")}, noOwedRow, succeeded, "marked, receipt"},
		{"a failure keeps a receipt", given{receipt}, noOwedRow, failed, "marked, retry 1 (new), receipt"},

		{"a first failure is owed", nil, noOwedRow, failed, "marked, retry 1 (new)"},
		{"a retry can be due at once", nil, noOwedRow, 0, "marked, retry 1 (new)"},
		{"a first failure can be final", nil, noOwedRow, died, "marked, dead 1 (new)"},
		{"a published event can fail", given{eventHas(theEvent, isPublished)}, noOwedRow, failed, "marked, retry 1 (new)"},
		{"a further failure counts", given{owed(retry)}, 2, failed, "marked, retry 3 (new)"},
		{"the last failure makes a dead letter", given{owed(retry)}, 2, died, "marked, dead 3 (new)"},
		{"a failure that is written twice counts once", given{owed(retry)}, 1, failed, "marked, retry 2 (old)"},
		{"a late failure revives no dead letter", given{owed(deadLetter)}, 2, failed, "marked, dead 2 (old)"},
		{"a late failure keeps a replay", given{owed(replay)}, 0, died, "marked, replay"},
		{"a late failure undoes no success", given{hasMarked(mail, theEvent)}, noOwedRow, failed, "marked"},
		{"a failure restores an owed row that a failover has lost", nil, 2, failed, "marked, retry 3 (new)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, subscribes(crm))
			bystanders := []struct {
				name string
				id   int64
			}{{crm, theEvent}, {mail, earlierEvent}, {mail, sameBit}}
			for _, b := range bystanders {
				exec(t, tx, hasMarked(b.name, b.id), owes(b.name, b.id, retry), hasReceipt(b.name, b.id))
			}
			exec(t, tx, append(c.given, register)...)

			rows := must(eventsdb.New(tx).Settle(t.Context(), outcome(t, tx, mail, c.fetched, c.result)))(t)

			wantProgress(t, tx, mail, theEvent, c.want)
			for _, b := range bystanders {
				wantProgress(t, tx, b.name, b.id, "marked, retry 2 (old), receipt")
			}
			var want []eventsdb.SettleRow
			if strings.Contains(c.want, "(new)") {
				due := value[pgtype.Timestamptz](t, tx, "SELECT now() + $1 * interval '1 microsecond'", c.result)
				if c.result == died {
					due = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
				}
				want = append(want, eventsdb.SettleRow{Recognised: true, ID: theEvent, Subscriber: mail, DueAt: due})
			}
			equal(t, "the failures that were written", rows, want)
		})
	}
}

// A worker of schema 28 with one subscriber and no group sets no bits. Its record of a success is
// published_at.
func TestSettleWithoutBits(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	for _, c := range []struct{ name, event, want string }{
		{"a failure of a pending event is owed", "published_at = NULL", "retry 1 (new)"},
		{"a late failure undoes no success", isPublished, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, subscribes(legacy), subscriberHas(legacy, readsRows), eventHas(theEvent, c.event))
			params := outcome(t, tx, legacy, noOwedRow, failed)
			params.MarkSubscribers = []string{}
			params.MarkBlocks = []int64{}
			params.MarkBits = []string{}
			must(eventsdb.New(tx).Settle(t.Context(), params))(t)
			wantProgress(t, tx, legacy, theEvent, c.want)
		})
	}
}

func TestSettleEventWithoutSubscriber(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	missing := func(name string) string { return subscribes(name) + ";" + subscriberHas(name, goneMissing) }
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"it becomes a dead letter", nil, "dead 1 (new)"},
		{"it is published by now", given{eventHas(theEvent, isPublished)}, ""},
		{"a named group wants it by now", given{subscribes(search)}, ""},
		{"the unnamed group wants it by now", given{subscribes(legacy)}, ""},
		{"a missing subscriber of a named group still wants it", given{missing(search)}, ""},
		{"so does one of the unnamed group", given{missing(legacy)}, ""},
		{"a missing row reader wants nothing", given{missing(legacy), subscriberHas(legacy, readsRows)}, "dead 1 (new)"},
		{"a missing row reader has handled it", given{missing(legacy), subscriberHas(legacy, readsRows), hasMarked(legacy, theEvent)}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, append(c.given, subscriberHas(mail, otherTypes))...)
			must(eventsdb.New(tx).Settle(t.Context(), outcome(t, tx, nobody, noOwedRow, died)))(t)
			wantProgress(t, tx, nobody, theEvent, c.want)
		})
	}
}

// Two workers can have one event for a moment. A write waits for a concurrent change, and sees it.
func TestSettleSeesConcurrentChanges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, change, want string }{
		{"another worker has succeeded", hasMarked(mail, theEvent), "marked"},
		{"the event is erased", "SET LOCAL outbox.erasing = on; DELETE FROM events.outbox", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := exampleDatabase(t)
			// A busy machine must not exceed the function's own timeout.
			exec(t, d.Pool, "ALTER FUNCTION events.outbox_settle SET lock_timeout = '1min'")
			params := outcome(t, d.Pool, mail, noOwedRow, failed)
			other := begin(t, d, c.change)
			settled := make(chan error, 1)
			go func() { settled <- ignored(eventsdb.New(d.Pool).Settle(t.Context(), params)) }()
			awaitLockWait(t, d)
			exec(t, other, "COMMIT")
			wantSQLState(t, <-settled, "", "the other transaction has ended")
			wantProgress(t, d.Pool, mail, theEvent, c.want)
		})
	}
}

// Only a failure, or the end of an unpublished event's owed row, needs a lock on the event. See
// [TestWritersWaitForTheEventFirst] for those.
func TestSettleBesideLockedEvents(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		given   given
		fetched int32
	}{
		{"a first success", nil, noOwedRow},
		{"a late success beside a resend", given{owes(mail, theEvent, resend)}, noOwedRow},
		{"a success of a published event's resend", given{eventHas(theEvent, isPublished), owes(mail, theEvent, resend)}, 0},
		{"a success of a published event's retry", given{eventHas(theEvent, isPublished), owes(mail, theEvent, retry)}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := exampleDatabase(t)
			exec(t, d.Pool, c.given...)
			begin(t, d, "SELECT FROM events.outbox FOR UPDATE")
			_, err := eventsdb.New(begin(t, d)).Settle(t.Context(), outcome(t, d.Pool, mail, c.fetched, succeeded))
			wantSQLState(t, err, "", "this write must not wait for the event's lock")
		})
	}
}

// After a failover, a new event can have the id of a fetched one. It must not count as delivered.
func TestSuccessIsWrittenOnlyForTheFetchedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	for _, c := range []struct {
		name      string
		meanwhile given
		restarted bool
		want      []int64
	}{
		{name: "nothing has changed", want: []int64{theEvent}},
		{
			name: "a later event has the same time and aggregate", want: []int64{theEvent},
			meanwhile: given{eventHas(laterEvent, "occurred_at = to_timestamp(id - 1)")},
		},
		{name: "the id has another time", meanwhile: given{eventHas(theEvent, "occurred_at = now()")}},
		{name: "the id has another aggregate", meanwhile: given{eventHas(theEvent, "aggregate_id = gen_random_uuid()")}},
		{name: "the id is gone", meanwhile: given{eventHas(theEvent, "id = 1")}},
		{name: "the server has changed", restarted: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			params := outcome(t, d.Pool, mail, noOwedRow, succeeded)
			if c.restarted {
				params.Server.Time = params.Server.Time.Add(-time.Hour)
			}
			tx := begin(t, d, c.meanwhile...)
			rows := must(eventsdb.New(tx).Settle(t.Context(), params))(t)
			written := !slices.ContainsFunc(rows, func(r eventsdb.SettleRow) bool { return !r.Recognised })
			if want := c.want != nil; written != want {
				t.Errorf("reported as written = %t, want %t", written, want)
			}
			const delivered = "EXISTS (SELECT FROM events.outbox_bit('" + mail + "', id))"
			equal(t, "delivered events", eventsWhere(t, tx, delivered), c.want)
		})
	}
}

func TestOnlyDurableWritesWaitForFsync(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	for durable, want := range map[bool]string{true: "on", false: "off"} {
		check := func(query string, write func(*eventsdb.Queries) error) {
			t.Run(fmt.Sprintf("%s with durable = %t", query, durable), func(t *testing.T) {
				tx := begin(t, d, "SET LOCAL synchronous_commit = on", hasMarked(mail, theEvent))
				wantSQLState(t, write(eventsdb.New(tx)), "", "the write is valid")
				if got := value[string](t, tx, "SHOW synchronous_commit"); got != want {
					t.Errorf("synchronous_commit = %s, want %s", got, want)
				}
			})
		}
		params := outcome(t, d.Pool, mail, noOwedRow, succeeded)
		params.Durable = durable
		check("Settle", func(q *eventsdb.Queries) error { return ignored(q.Settle(t.Context(), params)) })
		stamp := eventsdb.StampParams{GroupName: "shop", FromID: theEvent, ToID: theEvent, Durable: durable}
		check("Stamp", func(q *eventsdb.Queries) error { return ignored(q.Stamp(t.Context(), stamp)) })
	}
}
