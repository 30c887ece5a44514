package actions_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestRenameGroup(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished, fixture.IsDead, fixture.IsRetrying, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "crm", "mail", "search/index")
	fixture.MarkHandled(t, db, "crm", 2, 3)
	rename := func(from, to string, want ...string) {
		t.Helper()
		if got, err := actions.RenameGroup(t.Context(), db.Pool, from, to); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%q to %q: %q, %v", from, to, got, err)
		}
	}

	rename("", "billing", "billing/crm", "billing/mail")
	assertOwedRows(t, db, "2 billing/mail dead", "3 billing/mail later")
	if n := fixture.QueryValue[int](t, db, "SELECT count(next_retry_at) FROM events.outbox"); n != 2 {
		t.Errorf("%d events show a failure in their own row, want 2", n)
	}
	rename("billing", "shop", "shop/crm", "shop/mail")
	rename("shop", "", "crm", "mail")
	assertOwedRows(t, db, "2 mail dead", "3 mail later")
}

func TestChangesOfGroupsAreRefused(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending)
	ctx := t.Context()
	fixture.RegisterSubscribers(t, db, "mail", "relay/kafka", "search/index", "search/paid")
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('find/index'), ('search/old')")
	if _, err := db.Connect(t).Exec(ctx, "SELECT pg_advisory_lock_shared($1, 0)", pgnames.KeysOf(1).Owner); err != nil {
		t.Fatal(err)
	}
	const roster = "SELECT string_agg(s::text, ' ' ORDER BY name) FROM events.outbox_subscriber s"
	before := fixture.QueryValue[string](t, db, roster)

	rename := func(from, to string) error {
		_, err := actions.RenameGroup(ctx, db.Pool, from, to)
		return err
	}
	for want, err := range map[string]error{
		`rename group "relay": a worker of the group is running`: rename("relay", "bridge"),
		`forget group "relay": a worker of the group is running`: actions.ForgetGroup(ctx, db.Pool, "relay"),
		"the known ones are '', relay, search":                   actions.ForgetGroup(ctx, db.Pool, "serch"),
		"a group with the new name exists":                       rename("search", ""),
		"invalid group name":                                     rename("search", "Find"),
		`has a subscriber "find/index"`:                          rename("search", "find"),
		`has a subscriber "search/old"`:                          actions.Rename(ctx, db.Pool, "search/index", "search/old"),
		`must begin with "search/"`:                              actions.Rename(ctx, db.Pool, "search/index", "relay/index"),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}

	if after := fixture.QueryValue[string](t, db, roster); after != before {
		t.Errorf("%s has become %s", before, after)
	}
}

func TestForgetInGroups(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished)
	ctx := t.Context()
	for _, name := range []string{"mail/a", "relay/a", "search/a", "search/b"} {
		fixture.RegisterSubscribers(t, db, name)
		fixture.AddOwedFailure(t, db, name, 1, fixture.OwedDead)
	}
	if err := errors.Join(actions.ForgetGroup(ctx, db.Pool, "search"), actions.Forget(ctx, db.Pool, "relay/a"), actions.Rename(ctx, db.Pool, "mail/a", "mail/b")); err != nil {
		t.Fatal(err)
	}
	assertOwedRows(t, db, "1 mail/b dead")
	if got := fixture.QueryValue[string](t, db, "SELECT string_agg(name || ' ' || subscriber, ', ') FROM events.outbox_group, events.outbox_mark"); got != "mail mail/b" {
		t.Errorf("groups and bits: %s", got)
	}
}

// With triggers disabled, foreign keys do not cascade. A subscriber's rows in events.outbox_mark
// and events.outbox_owed would be orphaned, and the errors of an erased event would remain. So
// these actions must fail.
func TestChangesThatNeedTriggers(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "search/index")
	fixture.MarkHandled(t, db, "search/index", 1)
	db.SetDefaults(t, "session_replication_role = replica")
	ctx := t.Context()
	conn := db.Connect(t)
	refused := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "session_replication_role") {
			t.Errorf("error %v", err)
		}
	}

	refused(actions.Rename(ctx, conn, "search/index", "search/words"))
	_, err := actions.RenameGroup(ctx, conn, "search", "find")
	refused(err)
	refused(actions.Forget(ctx, conn, "search/index"))
	refused(actions.ForgetGroup(ctx, conn, "search"))
	db.Exec(t, "SELECT events.publish('order', 1, 'Placed')")
	_, err = admin.Erase(ctx, conn, "order/1", admin.EraseOptions{})
	refused(err)
}
