package admin_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// databaseWithEveryState returns a database with these events:
//
//   - 1 is dead, and 2 was published after it in the same aggregate.
//   - 3 is retrying, and blocks 4.
//   - 5 is dead for two subscribers, and retrying for a third.
//   - 6 is dead, and follows 3 in the same aggregate.
func databaseWithEveryState(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	addEvent(t, db, 1, isDead)
	addEvent(t, db, 1, isPublished)
	addEvent(t, db, 2, isRetrying)
	addEvent(t, db, 2, isPending)
	shared := addEvent(t, db, 3, isPending)
	addOwedRow(t, db, shared, "analytics", owedDead)
	addOwedRow(t, db, shared, "billing", owedDead)
	addOwedRow(t, db, shared, "mail", owedRetrying)
	addEvent(t, db, 2, isDead)
	return db
}

func assertIDs(t *testing.T, db *pgtest.DB, state admin.State, want ...int64) {
	t.Helper()
	if got, err := admin.IDs(t.Context(), db.Pool, admin.Filter{State: state}); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s: %v, %v; want %v", state, got, err, want)
	}
}

func TestDeprecatedRedrive(t *testing.T) {
	t.Parallel()
	db := databaseWithEveryState(t)
	ctx := t.Context()
	assertIDs(t, db, admin.Pending, 4)
	mixed := []int64{99, 1, 3, 5}
	_, err := admin.Redrive(ctx, db.Pool, mixed)
	for _, err := range []error{err, admin.CheckDead(ctx, db.Pool, mixed)} {
		if wrong, ok := errors.AsType[*admin.NotDeadError](err); !ok ||
			wrong.Error() != "event 99 does not exist; event 3 is retrying, not dead" {
			t.Errorf("not all are dead: %v", err)
		}
	}
	assertIDs(t, db, admin.Dead, 1, 5, 6)

	if done, err := admin.Redrive(ctx, db.Pool, []int64{6, 6}); err != nil || done.Events != 1 || done.Waiting[6] != 3 {
		t.Errorf("Redrive: %+v, %v", done, err)
	}
	if done, err := admin.RedriveAny(ctx, db.Pool, mixed); err != nil || done.Events != 2 || done.Overtaken[1] != 1 {
		t.Errorf("RedriveAny: %+v, %v", done, err)
	}
	assertIDs(t, db, admin.Dead)

	later := queryValue[string](t, db, `SELECT (SELECT id FROM events.outbox WHERE next_retry_at > now())
		|| (SELECT ' ' || subscriber FROM events.outbox_owed WHERE next_retry_at > now())`)
	if later != "3 mail" {
		t.Errorf("retries that are not due: %s", later)
	}
}

func TestDeprecatedRedriveInBatches(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	exec(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}' FROM generate_series(1, 501)`)
	exec(t, db, "UPDATE events.outbox SET "+isDead)
	// The second batch holds only event 501. This constraint makes that batch fail.
	exec(t, db, "ALTER TABLE events.outbox ADD CHECK (id <> 501 OR next_retry_at = 'infinity')")
	ids := queryValue[[]int64](t, db, "SELECT array_agg(id ORDER BY id) FROM events.outbox")

	if done, err := admin.Redrive(ctx, db.Pool, ids); err == nil || done.Events != 0 {
		t.Errorf("Redrive does all or nothing: %d, %v", done.Events, err)
	}
	assertIDs(t, db, admin.Dead, ids...)
	if done, err := admin.RedriveAny(ctx, db.Pool, ids); err == nil || done.Events != 500 {
		t.Errorf("RedriveAny keeps its first batch: %d, %v", done.Events, err)
	}
	assertIDs(t, db, admin.Dead, 501)
}

func TestDeprecatedDiscardAny(t *testing.T) {
	t.Parallel()
	db := databaseWithEveryState(t)
	ctx := t.Context()
	for _, keep := range []admin.Keep{nil, func(context.Context, pgx.Tx, []int64) error { return errors.New("disk full") }} {
		if n, err := admin.DiscardAny(ctx, db.Pool, []int64{1, 5}, keep); n != 0 || err == nil {
			t.Errorf("without a copy: %d, %v", n, err)
		}
	}

	path := filepath.Join(t.TempDir(), "dead.ndjson")
	file, err := admin.OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var lines bytes.Buffer
	for id, keep := range map[int64]admin.Keep{1: file.Keep, 5: admin.KeepLines(&lines), 6: admin.KeepTable(pgx.Identifier{"public", "kept"})} {
		if n, err := admin.DiscardAny(ctx, db.Pool, []int64{id, 2, 3, 4, 99}, keep); n != 1 || err != nil {
			t.Errorf("event %d: %d, %v", id, n, err)
		}
	}

	assertIDs(t, db, admin.Dead)
	assertIDs(t, db, admin.Retrying, 3, 5)
	assertIDs(t, db, admin.All, 2, 3, 4, 5)
	text, _ := os.ReadFile(path)
	inTable := queryValue[int64](t, db, "SELECT id FROM public.kept")
	if !strings.Contains(string(text), `"id": 1,`) || !strings.Contains(lines.String(), `"id": 5,`) || inTable != 6 {
		t.Errorf("the copies: %s, %s, %d", text, &lines, inTable)
	}
}

func TestDeprecatedArchiveOptions(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for range 2 {
		addEvent(t, db, 1, "published_at = now() - interval '31 days'")
	}
	var lines bytes.Buffer
	keep := admin.KeepLines(&lines)
	only := admin.Only(func(context.Context, pgx.Tx, []int64) ([]int64, error) { return []int64{2}, nil })
	for _, both := range []admin.ArchiveOptions{{Keep: keep, Copy: keep}, {Only: only, Allow: only}} {
		if _, err := admin.Archive(t.Context(), db.Pool, both); err == nil {
			t.Error("both names of an option were accepted")
		}
	}

	done, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{Keep: keep, Only: only})
	if err != nil || done.Events != 1 || done.Withheld != 1 || !strings.Contains(lines.String(), `"id": 2,`) {
		t.Errorf("%+v, %v; copied: %s", done, err, &lines)
	}
	assertIDs(t, db, admin.All, 1)
}

func TestDeprecatedDeliveries(t *testing.T) {
	t.Parallel()
	db := databaseWithEveryState(t)
	exec(t, db, "INSERT INTO events.outbox_type VALUES ('Placed', '{order}', '{}', '{1}', '{analytics,billing,mail,shipping}')")
	_, err := admin.Discard(t.Context(), db.Pool, []admin.Part{{Event: 5, Subscriber: "billing"}}, admin.CopyTable(admin.Discarded), admin.Order{})
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[int64][]string{1: nil, 2: nil, 5: {"analytics dead=true", "billing dead=true", "shipping dead=false"}} {
		detail, err := admin.Show(t.Context(), db.Pool, id)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, d := range detail.Deliveries {
			got = append(got, fmt.Sprintf("%s dead=%t", d.Subscriber, d.Dead))
			if !d.At.Equal(*detail.PublishedAt) {
				t.Errorf("%s at %s", d.Subscriber, d.At)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("event %d: %q, want %q", id, got, want)
		}
	}
}
