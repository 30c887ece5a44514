package admin_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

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

func TestRenameGroup(t *testing.T) {
	t.Parallel()
	db := databaseWithEvents(t, isPublished, isDead, isRetrying, isPending)
	registerSubscribers(t, db, "crm", "mail", "search/index")
	markHandled(t, db, "crm", 2, 3)
	rename := func(from, to string, want ...string) {
		t.Helper()
		if got, err := admin.RenameGroup(t.Context(), db.Pool, from, to); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%q to %q: %q, %v", from, to, got, err)
		}
	}

	rename("", "billing", "billing/crm", "billing/mail")
	assertOwedRows(t, db, "2 billing/mail dead", "3 billing/mail later")
	if n := queryValue[int](t, db, "SELECT count(next_retry_at) FROM events.outbox"); n != 0 {
		t.Errorf("%d events have kept the failure in their own row", n)
	}
	_, err := admin.RenameGroup(t.Context(), db.Pool, "search", "")
	if err == nil || !strings.Contains(err.Error(), "audit") {
		t.Errorf("beside a group that may have an audit: %v", err)
	}
	rename("billing", "shop", "shop/crm", "shop/mail")

	exec(t, db, "UPDATE events.outbox SET published_at = now() WHERE id > 1")
	rename("shop", "", "crm", "mail")
	assertOwedRows(t, db, "2 mail dead", "3 mail later", "4 crm", "4 mail")
}

func TestChangesOfGroupsAreRefused(t *testing.T) {
	t.Parallel()
	db := databaseWithEvents(t, isPending)
	ctx := t.Context()
	registerSubscribers(t, db, "mail", "relay/kafka", "search/index", "search/paid")
	exec(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('find/index'), ('search/old')")
	exec(t, db, "UPDATE events.outbox_subscriber SET patterns = '{Paid}' WHERE name = 'search/paid'")
	if _, err := db.Connect(t).Exec(ctx, "SELECT pg_advisory_lock_shared($1, 0)", pgnames.KeysOf(1).Owner); err != nil {
		t.Fatal(err)
	}
	const roster = "SELECT string_agg(s::text, ' ' ORDER BY name) FROM events.outbox_subscriber s"
	before := queryValue[string](t, db, roster)

	rename := func(from, to string) error {
		_, err := admin.RenameGroup(ctx, db.Pool, from, to)
		return err
	}
	for want, err := range map[string]error{
		`rename group "relay": a worker of the group is running`: rename("relay", "bridge"),
		`forget group "relay": a worker of the group is running`: admin.ForgetGroup(ctx, db.Pool, "relay"),
		"the known ones are '', relay, search":                   admin.ForgetGroup(ctx, db.Pool, "serch"),
		"a group with the new name exists":                       rename("search", ""),
		"no name for a group":                                    rename("search", "Find"),
		`has a subscriber "find/index"`:                          rename("search", "find"),
		`has a subscriber "search/old"`:                          admin.Rename(ctx, db.Pool, "search/index", "search/old"),
		`must begin with "search/"`:                              admin.Rename(ctx, db.Pool, "search/index", "relay/index"),
		"a subscriber of the new name has yet to get events":     admin.Rename(ctx, db.Pool, "search/paid", "search/index"),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}

	if after := queryValue[string](t, db, roster); after != before {
		t.Errorf("%s has become %s", before, after)
	}
}

func TestForgetInGroups(t *testing.T) {
	t.Parallel()
	db := databaseWithEvents(t, isPublished)
	ctx := t.Context()
	for _, name := range []string{"mail/a", "relay/a", "search/a", "search/b"} {
		registerSubscribers(t, db, name)
		addOwedFailure(t, db, name, 1, owedDead)
	}
	if err := errors.Join(admin.ForgetGroup(ctx, db.Pool, "search"), admin.Forget(ctx, db.Pool, "relay/a"), admin.Rename(ctx, db.Pool, "mail/a", "mail/b")); err != nil {
		t.Fatal(err)
	}
	assertOwedRows(t, db, "1 mail/b dead")
	if got := queryValue[string](t, db, "SELECT string_agg(name || ' ' || subscriber, ', ') FROM events.outbox_group, events.outbox_mark"); got != "mail mail/b" {
		t.Errorf("groups and bits: %s", got)
	}
}

// With triggers disabled, foreign keys do not cascade. A subscriber's marks and owed rows would be
// orphaned, and the errors of an erased event would remain. So these actions must fail.
func TestChangesThatNeedTriggers(t *testing.T) {
	t.Parallel()
	db := databaseWithEvents(t, isPublished)
	registerSubscribers(t, db, "search/index")
	markHandled(t, db, "search/index", 1)
	db.SetDefaults(t, "session_replication_role = replica")
	ctx := t.Context()
	conn := db.Connect(t)
	refused := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "session_replication_role") {
			t.Errorf("error %v", err)
		}
	}

	refused(admin.Rename(ctx, conn, "search/index", "search/words"))
	_, err := admin.RenameGroup(ctx, conn, "search", "find")
	refused(err)
	refused(admin.Forget(ctx, conn, "search/index"))
	refused(admin.ForgetGroup(ctx, conn, "search"))
	db.Exec(t, "SELECT events.publish('order', 1, 'Placed')")
	_, err = admin.Erase(ctx, conn, "order/1", admin.EraseOptions{})
	refused(err)
}
