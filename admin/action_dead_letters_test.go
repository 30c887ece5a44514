package admin_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestShow(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	blocking := addEvent(t, db, 1, isRetrying)
	id := addEvent(t, db, 1, isPending)
	addEvent(t, db, 1, isPublished)
	addEvent(t, db, 1, isDead)
	addEvent(t, db, 2, isPending)

	d, err := admin.Show(t.Context(), db.Pool, id)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != admin.Held || d.BlockedBy != blocking || d.LaterWaiting != 0 ||
		d.LaterPublished != 1 || len(d.LackedBy) != 0 {
		t.Errorf("unexpected detail: %+v", d)
	}
	if !strings.Contains(string(d.Payload), "12345678901234567890") {
		t.Errorf("payload %s: a digit is lost", d.Payload)
	}
	d, err = admin.Show(t.Context(), db.Pool, blocking)
	if err != nil {
		t.Fatal(err)
	}
	if d.State != admin.Retrying || d.BlockedBy != 0 || d.LaterWaiting != 1 || d.NextRetryAt == nil ||
		d.LastError != "no route" || d.RetryCount != 1 {
		t.Errorf("unexpected detail: %+v", d)
	}
	if _, err := admin.Show(t.Context(), db.Pool, 4711); !errors.Is(err, admin.ErrNotFound) {
		t.Errorf("an unknown id: %v", err)
	}

	exec(t, db, "UPDATE events.outbox SET occurred_at = '-infinity' WHERE id = $1", id)
	if d, err := admin.Show(t.Context(), db.Pool, id); err != nil || !d.OccurredAt.IsZero() {
		t.Errorf("occurred at -infinity: %+v, %v", d, err)
	}
}

// eventStates returns the state of every event, by id.
func eventStates(t *testing.T, db *pgtest.DB) map[int64]admin.State {
	t.Helper()
	list, err := admin.List(t.Context(), db.Pool, admin.Filter{State: admin.All}, admin.Page{Limit: 10_000})
	if err != nil {
		t.Fatal(err)
	}
	byID := make(map[int64]admin.State)
	for _, e := range list.Events {
		byID[e.ID] = e.State
	}
	return byID
}

// lostCommitConn is a connection on which every COMMIT succeeds but returns a network error, as if
// the response was lost.
type lostCommitConn struct{ *pgx.Conn }

func (l lostCommitConn) Begin(ctx context.Context) (pgx.Tx, error) {
	tx, err := l.Conn.Begin(ctx)
	return lostCommitTx{tx}, err
}

type lostCommitTx struct{ pgx.Tx }

func (l lostCommitTx) Commit(ctx context.Context) error {
	return errors.Join(l.Tx.Commit(ctx), io.ErrUnexpectedEOF)
}

// findParts calls [admin.Find], and fails the test on an error.
func findParts(t *testing.T, db admin.DB, f admin.Filter) []admin.Part {
	t.Helper()
	parts, err := admin.Find(t.Context(), db, f)
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

// wholeEvents returns a part without a subscriber for each id.
func wholeEvents(ids ...int64) (parts []admin.Part) {
	for _, id := range ids {
		parts = append(parts, admin.Part{Event: id})
	}
	return parts
}

func TestRedrive(t *testing.T) {
	t.Parallel()

	t.Run("makes dead letters due in id order and keeps their retry counts", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var ids []int64
		for range 5 {
			ids = append(ids, addEvent(t, db, 1, isDead))
		}
		addEvent(t, db, 1, isPublished)
		addEvent(t, db, 1, isPublished)
		addEvent(t, db, 2, isDead) // This one is not retried.
		listening := db.Connect(t)
		if _, err := listening.Exec(t.Context(), "LISTEN "+pgnames.RetryChannel); err != nil {
			t.Fatal(err)
		}

		done, err := admin.Retry(t.Context(), db.Pool, wholeEvents(ids[3], ids[0], ids[3], ids[1], ids[2]), admin.Order{})
		if err != nil || done.Parts != 4 {
			t.Fatalf("got %+v, error %v", done, err)
		}
		if want := map[int64]int64{ids[0]: 2, ids[1]: 2, ids[2]: 2, ids[3]: 2}; !maps.Equal(done.Overtaken, want) {
			t.Errorf("overtaken %v, want %v", done.Overtaken, want)
		}
		if _, err := listening.WaitForNotification(t.Context()); err != nil {
			t.Errorf("workers were not notified: %v", err)
		}
		due := queryValue[[]int64](t, db, "SELECT array_agg(id ORDER BY next_retry_at, id DESC) FROM events.outbox WHERE next_retry_at <= now() AND retry_count = 10")
		if !slices.Equal(due, ids[:4]) {
			t.Errorf("due events are %v, want %v", due, ids[:4])
		}
	})

	t.Run("rejects events that are not dead letters and leaves them unchanged", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		pending := addEvent(t, db, 2, isPending)
		retrying := addEvent(t, db, 3, isRetrying)
		published := addEvent(t, db, 4, isPublished)
		before := eventStates(t, db)
		_, err := admin.Choose(t.Context(), db.Pool, []int64{dead, pending, retrying, published, 4711}, admin.Dead, "")
		wrong, ok := errors.AsType[*admin.StateError](err)
		if !ok || !slices.Equal(wrong.Missing, []int64{4711}) ||
			!maps.Equal(wrong.Other, map[int64]admin.State{
				pending:   admin.Pending,
				retrying:  admin.Retrying,
				published: admin.Published,
			}) {
			t.Errorf("%v", err)
		}
		done, err := admin.Retry(t.Context(), db.Pool, wholeEvents(pending, published, 4711), admin.Order{})
		if err != nil || done.Parts != 0 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if after := eventStates(t, db); !maps.Equal(before, after) {
			t.Errorf("states were %v, are %v", before, after)
		}
	})

	t.Run("retries all matches across several batches", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		exec(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
			SELECT 'order', gen_random_uuid(), CASE WHEN i % 2 = 0 THEN 'Placed' ELSE 'Paid' END, '{}', 10, 'infinity' FROM generate_series(1, 2400) i`)
		done, err := admin.Retry(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{State: admin.Dead, EventType: "Paid"}), admin.Order{})
		if err != nil || done.Parts != 1200 || len(done.Overtaken) != 0 {
			t.Fatalf("got %+v, error %v", done, err)
		}
		if n := queryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE event_type = 'Paid' AND next_retry_at <= now()"); n != 1200 {
			t.Errorf("%d are due", n)
		}
		if n := queryValue[int](t, db, "SELECT count(DISTINCT next_retry_at) FROM events.outbox WHERE next_retry_at <= now()"); n != 1200 {
			t.Errorf("they have %d different times, want one each", n)
		}
		if n := queryValue[int](t, db, "SELECT count(*) FROM events.outbox WHERE event_type = 'Placed' AND next_retry_at = 'infinity'"); n != 1200 {
			t.Errorf("%d others are dead, want them all", n)
		}
	})

	t.Run("reports events that an earlier event blocks", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		blocking := addEvent(t, db, 1, isRetrying)
		free := addEvent(t, db, 2, isDead)
		first := addEvent(t, db, 1, isDead)
		second := addEvent(t, db, 1, isDead)
		// An event whose retry is already due is not reported as a blocker.
		due := addEvent(t, db, 3, "retry_count = 1, next_retry_at = now()")
		behind := addEvent(t, db, 3, isDead)
		done, err := admin.Retry(t.Context(), db.Pool, wholeEvents(free, first, second, behind), admin.Order{})
		if want := map[int64]int64{first: blocking, second: blocking}; err != nil || !maps.Equal(done.Waiting, want) {
			t.Errorf("%v (%v), want %v; %d is due", done.Waiting, err, want, due)
		}
	})

	t.Run("times out on a locked event", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		tx, err := db.Connect(t).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Exec(t.Context(), "SELECT FROM events.outbox WHERE id = $1 FOR UPDATE", dead); err != nil {
			t.Fatal(err)
		}
		_, err = admin.Retry(t.Context(), db.Pool, wholeEvents(dead), admin.Order{})
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != errtext.LockNotAvailable {
			t.Errorf("%v, want lock_not_available", err)
		}
	})

	t.Run("reports a lost response to COMMIT", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		_, err := admin.Retry(t.Context(), lostCommitConn{db.Connect(t)}, wholeEvents(dead), admin.Order{})
		if !errors.Is(err, admin.ErrCommitUnknown) {
			t.Errorf("%v, want ErrCommitUnknown", err)
		}
		if got := eventStates(t, db)[dead]; got != admin.Retrying {
			t.Errorf("the event's state is %s", got)
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, err = admin.Discard(ctx, db.Pool, wholeEvents(addEvent(t, db, 2, isDead)), func(context.Context, pgx.Tx, []int64) error {
			cancel() // Cancel before the COMMIT.
			return nil
		}, admin.Order{})
		if !errors.Is(err, context.Canceled) || errors.Is(err, admin.ErrCommitUnknown) {
			t.Errorf("%v, want only context.Canceled", err)
		}
		func() {
			defer func() { _ = recover() }()
			_, _ = admin.Discard(t.Context(), db.Pool, wholeEvents(addEvent(t, db, 3, isDead)), func(context.Context, pgx.Tx, []int64) error {
				panic("bug in the CopyFunc")
			}, admin.Order{})
			t.Error("no panic")
		}()
		if n := db.Pool.Stat().AcquiredConns(); n != 0 {
			t.Errorf("%d connections were not released", n)
		}
	})

	t.Run("skips events that became dead letters after Find", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		younger := addEvent(t, db, 1, isPending)
		found := addEvent(t, db, 2, isDead)
		ids := findParts(t, db.Pool, admin.Filter{State: admin.Dead})
		exec(t, db, fmt.Sprintf("UPDATE events.outbox SET %s WHERE id = %d", isDead, younger))
		if done, err := admin.Retry(t.Context(), db.Pool, ids, admin.Order{}); err != nil || done.Parts != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if got := eventStates(t, db); got[younger] != admin.Dead || got[found] != admin.Retrying {
			t.Errorf("%v", got)
		}
	})

	t.Run("rolls back with the caller's transaction", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		tx, err := db.Pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		done, err := admin.Retry(t.Context(), tx, findParts(t, tx, admin.Filter{}), admin.Order{})
		if err != nil || done.Parts != 1 {
			t.Errorf("got %+v, error %v", done, err)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := eventStates(t, db)[dead]; got != admin.Dead {
			t.Errorf("the event's state is %s", got)
		}
	})
}

func TestDiscard(t *testing.T) {
	t.Parallel()

	// line is the copy of an event, as CopyLines writes it.
	type line struct {
		ID      int64           `json:"id"`
		Payload json.RawMessage `json:"payload"`
		Region  string          `json:"region"`
		Owed    []struct{ Subscriber string }
	}
	parse := func(t *testing.T, text []byte) (lines []line) {
		t.Helper()
		for l := range bytes.Lines(text) {
			var one line
			if err := json.Unmarshal(l, &one); err != nil {
				t.Fatalf("%s: %v", l, err)
			}
			lines = append(lines, one)
		}
		return lines
	}

	t.Run("copies whole events before deleting them", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		// The copy must include columns that the service has added.
		exec(t, db, "ALTER TABLE events.outbox ADD COLUMN region TEXT DEFAULT 'eu'")
		for range 30 {
			addEvent(t, db, 1, isDead)
		}
		first := addEvent(t, db, 2, isDead)
		other := addEvent(t, db, 3, isDead)
		var plain bytes.Buffer
		n, err := admin.Discard(t.Context(), db.Pool, wholeEvents(first, first), admin.CopyLines(&plain), admin.Order{})
		if err != nil || n != 1 {
			t.Fatalf("got %d, error %v", n, err)
		}
		lines := parse(t, plain.Bytes())
		if len(lines) != 1 || lines[0].ID != first || lines[0].Region != "eu" || lines[0].Owed == nil ||
			!strings.Contains(string(lines[0].Payload), "12345678901234567890") {
			t.Errorf("kept %s", plain.Bytes())
		}
		var rest bytes.Buffer
		n, err = admin.Discard(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{}), admin.CopyLines(&rest), admin.Order{})
		if err != nil || n != 31 {
			t.Fatalf("got %d, error %v", n, err)
		}
		if lines := parse(t, rest.Bytes()); len(lines) != 31 || lines[30].ID != other {
			t.Errorf("%d lines are kept", len(lines))
		}
		if left := eventStates(t, db); len(left) != 0 {
			t.Errorf("remaining: %v", left)
		}
	})

	t.Run("rows copied to a table can be restored", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for range 2 { // The first round creates the table, and the second reuses it.
			id := addEvent(t, db, 1, isDead)
			row := queryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id)
			n, err := admin.Discard(t.Context(), db.Pool, wholeEvents(id), admin.CopyTable(pgx.Identifier{"public", `odd "name"`}), admin.Order{})
			if err != nil || n != 1 {
				t.Fatalf("got %d, error %v", n, err)
			}
			exec(t, db, `INSERT INTO events.outbox SELECT (jsonb_populate_record(NULL::events.outbox, event)).* FROM public."odd ""name""" WHERE id = $1`, id)
			if again := queryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id); again != row {
				t.Errorf("restored: %s, was %s", again, row)
			}
		}
		if n := queryValue[int](t, db, `SELECT count(*) FROM public."odd ""name""" WHERE kept_at <= now() AND kept_by = session_user`); n != 2 {
			t.Errorf("%d rows, want 2", n)
		}
	})

	t.Run("fails if the table does not store the copies", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		exec(t, db, `CREATE TABLE dropping (id BIGINT, event JSONB);
			CREATE FUNCTION drop_it() RETURNS TRIGGER LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER t BEFORE INSERT ON dropping FOR EACH ROW EXECUTE FUNCTION drop_it();
			CREATE TABLE nothing (id BIGINT, event JSONB);
			CREATE RULE r AS ON INSERT TO nothing DO INSTEAD NOTHING;
			CREATE TABLE other (id BIGINT);
			CREATE TABLE wrong (id BIGINT, event INTEGER);
			CREATE SEQUENCE counts`)
		for table, want := range map[string]string{
			"public.dropping": "took 0 of 1 events: look at its triggers",
			"public.nothing":  "took 0 of 1 events: look at its triggers",
			"public.other":    "is not a table of kept events, which has the columns id BIGINT and event JSONB",
			"public.wrong":    "is not a table of kept events",
			"public.counts":   "public", // PostgreSQL's message depends on the kind of relation.
			"lost.events":     `schema "lost" does not exist`,
		} {
			_, err := admin.Discard(t.Context(), db.Pool, wholeEvents(dead), admin.CopyTable(strings.Split(table, ".")), admin.Order{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", table, err, want)
			}
		}
		if got := eventStates(t, db)[dead]; got != admin.Dead {
			t.Errorf("the event's state is %s", got)
		}
	})

	t.Run("copies times in UTC regardless of the session's time zone", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		conn := db.Connect(t)
		if _, err := conn.Exec(t.Context(), "SET TimeZone = 'Asia/Kolkata'"); err != nil {
			t.Fatal(err)
		}
		var kept bytes.Buffer
		_, err := admin.Discard(t.Context(), conn, wholeEvents(addEvent(t, db, 1, isDead)), admin.CopyLines(&kept), admin.Order{})
		if err != nil {
			t.Fatal(err)
		}
		addEvent(t, db, 1, isOld)
		n, err := admin.Archive(t.Context(), conn, admin.ArchiveOptions{Copy: admin.CopyLines(&kept)})
		if err != nil || n.Events != 1 {
			t.Fatal(n, err)
		}
		if n := strings.Count(kept.String(), `+00:00"`); n != 3 || strings.Contains(kept.String(), "+05:30") {
			t.Errorf("kept %s", kept.String())
		}
	})

	t.Run("a copied line can be restored as docs/operations.md describes", func(t *testing.T) {
		t.Parallel()
		text, err := os.ReadFile("../docs/operations.md")
		if err != nil {
			t.Fatal(err)
		}
		_, section, _ := strings.Cut(string(text), "\n## Putting an event back\n")
		create := regexp.MustCompile(`(?m)^CREATE TEMP TABLE.*;$`).FindString(section)
		copying := regexp.MustCompile(`(?m)^\\(copy kept \(event\)) FROM PROGRAM '.*' (WITH .*)$`).FindStringSubmatch(section)
		insert := regexp.MustCompile("(?s)```sql\n(INSERT.*?)```").FindStringSubmatch(section)
		insertNull := regexp.MustCompile("(?s)```sql\n(BEGIN;.*?COMMIT;\n)```").FindStringSubmatch(section)
		if create == "" || copying == nil || insert == nil || insertNull == nil {
			t.Fatalf("%q, %q, %q, %q", create, copying, insert, insertNull)
		}
		db := pgtest.Database(t)
		other := addEvent(t, db, 1, isDead)
		id := addEvent(t, db, 1, isDead)
		null := addEvent(t, db, 1, isDead+", payload = 'null'")
		exec(t, db, `UPDATE events.outbox SET payload = '{"odd": "\\u0001, \\\\ and \"quotes\" 1e400"}', last_error = E'a\nb\t\\.' WHERE id = $1`, id)
		row := queryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id)
		var lines bytes.Buffer
		before := strings.Replace(row, `"a\n`, `"before\n`, 1)
		// An older copy of the same event, which the restore must ignore.
		fmt.Fprintln(&lines, before)
		rowOfNull := queryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", null)
		n, err := admin.Discard(t.Context(), db.Pool, wholeEvents(other, id, null), admin.CopyLines(&lines), admin.Order{})
		if err != nil || n != 3 || before == row {
			t.Fatalf("got %d, error %v", n, err)
		}
		err = db.Pool.AcquireFunc(t.Context(), func(conn *pgxpool.Conn) error {
			if _, err := conn.Exec(t.Context(), create); err != nil {
				return err
			}
			if _, err := conn.Conn().PgConn().CopyFrom(t.Context(), &lines, copying[1]+" FROM STDIN "+copying[2]); err != nil {
				return err
			}
			for _, q := range []string{strings.ReplaceAll(insert[1], "4711", fmt.Sprint(id)), strings.ReplaceAll(insertNull[1], "4711", fmt.Sprint(null))} {
				if _, err := conn.Conn().PgConn().Exec(t.Context(), q).ReadAll(); err != nil {
					return fmt.Errorf("%s: %w", q, err)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		want := row + "\n" + rowOfNull
		if again := queryValue[string](t, db, `SELECT string_agg(to_jsonb(o)::text, E'\n' ORDER BY id) FROM events.outbox o`); again != want {
			t.Errorf("restored: %s, was %s", again, want)
		}
	})

	t.Run("deletes nothing if the copy fails", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for range 3 {
			addEvent(t, db, 1, isDead)
		}
		full := errors.New("disk full")
		keep := func(ctx context.Context, tx pgx.Tx, ids []int64) error { return full }
		n, err := admin.Discard(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{}), keep, admin.Order{})
		if n != 0 || !errors.Is(err, full) {
			t.Errorf("got %d, error %v", n, err)
		}
		_, err = admin.Discard(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{}), nil, admin.Order{})
		if err == nil {
			t.Error("Discard accepted a nil CopyFunc")
		}
		if left := eventStates(t, db); len(left) != 3 {
			t.Errorf("remaining: %v", left)
		}
	})

	t.Run("only dead letters are deleted", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := addEvent(t, db, 1, isDead)
		for _, state := range []string{isPending, isRetrying, isPublished} {
			addEvent(t, db, 2, state)
		}
		var kept bytes.Buffer
		n, err := admin.Discard(t.Context(), db.Pool, findParts(t, db.Pool, admin.Filter{State: admin.All, NewerThan: time.Hour}), admin.CopyLines(&kept), admin.Order{})
		if err != nil || n != 1 {
			t.Errorf("got %d, error %v", n, err)
		}
		if left := eventStates(t, db); len(left) != 3 || left[dead] != "" {
			t.Errorf("remaining: %v", left)
		}
		_, err = admin.Choose(t.Context(), db.Pool, slices.Collect(maps.Keys(eventStates(t, db))), admin.Dead, "")
		if err == nil {
			t.Error("Choose accepted events that are not dead")
		}
	})
}
