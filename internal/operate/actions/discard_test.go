package actions_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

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
		db.Exec(t, "ALTER TABLE events.outbox ADD COLUMN region TEXT DEFAULT 'eu'")
		for range 30 {
			fixture.AddEvent(t, db, 1, fixture.IsDead)
		}
		first := fixture.AddEvent(t, db, 2, fixture.IsDead)
		other := fixture.AddEvent(t, db, 3, fixture.IsDead)
		var plain bytes.Buffer
		n, err := actions.Discard(t.Context(), db.Pool, fixture.WholeEvents(first, first), admin.CopyLines(&plain), actions.Order{})
		if err != nil || n != 1 {
			t.Fatalf("got %d, error %v", n, err)
		}
		lines := parse(t, plain.Bytes())
		if len(lines) != 1 || lines[0].ID != first || lines[0].Region != "eu" || lines[0].Owed == nil ||
			!strings.Contains(string(lines[0].Payload), "12345678901234567890") {
			t.Errorf("kept %s", plain.Bytes())
		}
		var rest bytes.Buffer
		n, err = actions.Discard(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{}), admin.CopyLines(&rest), actions.Order{})
		if err != nil || n != 31 {
			t.Fatalf("got %d, error %v", n, err)
		}
		if lines := parse(t, rest.Bytes()); len(lines) != 31 || lines[30].ID != other {
			t.Errorf("%d lines are kept", len(lines))
		}
		if left := fixture.EventStates(t, db); len(left) != 0 {
			t.Errorf("remaining: %v", left)
		}
	})

	t.Run("rows copied to a table can be restored", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for range 2 { // The first round creates the table, and the second reuses it.
			id := fixture.AddEvent(t, db, 1, fixture.IsDead)
			row := fixture.QueryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id)
			n, err := actions.Discard(t.Context(), db.Pool, fixture.WholeEvents(id), admin.CopyTable(pgx.Identifier{"public", `odd "name"`}), actions.Order{})
			if err != nil || n != 1 {
				t.Fatalf("got %d, error %v", n, err)
			}
			db.Exec(t, `INSERT INTO events.outbox SELECT (jsonb_populate_record(NULL::events.outbox, event)).* FROM public."odd ""name""" WHERE id = $1`, id)
			if again := fixture.QueryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id); again != row {
				t.Errorf("restored: %s, was %s", again, row)
			}
		}
		if n := fixture.QueryValue[int](t, db, `SELECT count(*) FROM public."odd ""name""" WHERE kept_at <= now() AND kept_by = session_user`); n != 2 {
			t.Errorf("%d rows, want 2", n)
		}
	})

	t.Run("fails if the table does not store the copies", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		db.Exec(t, `CREATE TABLE dropping (id BIGINT, event JSONB);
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
			_, err := actions.Discard(t.Context(), db.Pool, fixture.WholeEvents(dead), admin.CopyTable(strings.Split(table, ".")), actions.Order{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", table, err, want)
			}
		}
		if got := fixture.EventStates(t, db)[dead]; got != states.Dead {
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
		_, err := actions.Discard(t.Context(), conn, fixture.WholeEvents(fixture.AddEvent(t, db, 1, fixture.IsDead)), admin.CopyLines(&kept), actions.Order{})
		if err != nil {
			t.Fatal(err)
		}
		fixture.AddEvent(t, db, 1, fixture.IsOld)
		n, err := admin.Archive(t.Context(), conn, admin.ArchiveOptions{Copy: admin.CopyLines(&kept)})
		if err != nil || n.Events != 1 {
			t.Fatal(n, err)
		}
		if n := strings.Count(kept.String(), `+00:00"`); n != 3 || strings.Contains(kept.String(), "+05:30") {
			t.Errorf("kept %s", kept.String())
		}
	})

	t.Run("a copied line can be restored as docs/recovery.md describes", func(t *testing.T) {
		t.Parallel()
		text, err := os.ReadFile("../../../docs/recovery.md")
		if err != nil {
			t.Fatal(err)
		}
		_, section, _ := strings.Cut(string(text), "\n## Putting an event back\n")
		create := regexp.MustCompile(`(?m)^CREATE TEMP TABLE.*;$`).FindString(section)
		copying := regexp.MustCompile(`(?m)^\\(copy kept \(event\)) FROM PROGRAM '.*' (WITH .*)$`).FindStringSubmatch(section)
		if create == "" || copying == nil {
			t.Fatalf("%q, %q", create, copying)
		}
		db := pgtest.Database(t)
		other := fixture.AddEvent(t, db, 1, fixture.IsDead)
		id := fixture.AddEvent(t, db, 1, fixture.IsDead)
		null := fixture.AddEvent(t, db, 1, fixture.IsDead+", payload = 'null'")
		db.Exec(t, `UPDATE events.outbox SET payload = '{"odd": "\\u0001, \\\\ and \"quotes\" 1e400"}', last_error = E'a\nb\t\\.' WHERE id = $1`, id)
		row := fixture.QueryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", id)
		var lines bytes.Buffer
		before := strings.Replace(row, `"a\n`, `"before\n`, 1)
		// An older copy of the same event, which the restore must ignore.
		fmt.Fprintln(&lines, before)
		rowOfNull := fixture.QueryValue[string](t, db, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE id = $1", null)
		n, err := actions.Discard(t.Context(), db.Pool, fixture.WholeEvents(other, id, null), admin.CopyLines(&lines), actions.Order{})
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
			for _, q := range []string{putBackScript(t, id), putBackScript(t, null)} {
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
		if again := fixture.QueryValue[string](t, db, `SELECT string_agg(to_jsonb(o)::text, E'\n' ORDER BY id) FROM events.outbox o`); again != want {
			t.Errorf("restored: %s, was %s", again, want)
		}
	})

	t.Run("deletes nothing if the copy fails", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for range 3 {
			fixture.AddEvent(t, db, 1, fixture.IsDead)
		}
		full := errors.New("disk full")
		keep := func(ctx context.Context, tx pgx.Tx, ids []int64) error { return full }
		n, err := actions.Discard(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{}), keep, actions.Order{})
		if n != 0 || !errors.Is(err, full) {
			t.Errorf("got %d, error %v", n, err)
		}
		_, err = actions.Discard(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{}), nil, actions.Order{})
		if err == nil {
			t.Error("Discard accepted a nil CopyFunc")
		}
		if left := fixture.EventStates(t, db); len(left) != 3 {
			t.Errorf("remaining: %v", left)
		}
	})

	t.Run("only dead letters are deleted", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
		for _, state := range []string{fixture.IsPending, fixture.IsRetrying, fixture.IsPublished} {
			fixture.AddEvent(t, db, 2, state)
		}
		var kept bytes.Buffer
		n, err := actions.Discard(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.All, NewerThan: time.Hour}), admin.CopyLines(&kept), actions.Order{})
		if err != nil || n != 1 {
			t.Errorf("got %d, error %v", n, err)
		}
		if left := fixture.EventStates(t, db); len(left) != 3 || left[dead] != "" {
			t.Errorf("remaining: %v", left)
		}
		_, err = inspect.Choose(t.Context(), db.Pool, slices.Collect(maps.Keys(fixture.EventStates(t, db))), states.Dead, "")
		if err == nil {
			t.Error("Choose accepted events that are not dead")
		}
	})
}

func TestDiscardForASubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	part := fixture.AddEvent(t, db, 1, fixture.IsPublished)
	deadForAll := fixture.AddEvent(t, db, 2, fixture.IsDead)
	fixture.AddOwedRow(t, db, part, "crm", fixture.OwedDead)
	fixture.AddOwedRow(t, db, part, "mail", fixture.OwedDead)
	fixture.AddOwedRow(t, db, part, "audit", fixture.OwedRetrying)

	var kept bytes.Buffer
	chosen := []states.Part{{Event: part, Subscriber: "mail"}, {Event: part, Subscriber: "audit"}, {Event: part, Subscriber: "none"}, {Event: part}}
	if n, err := actions.Discard(t.Context(), db.Pool, chosen, admin.CopyLines(&kept), actions.Order{}); err != nil || n != 1 {
		t.Fatalf("got %d, error %v", n, err)
	}
	var line struct {
		ID   int64
		Owed []struct {
			Subscriber string
			LastError  string `json:"last_error"`
		}
	}
	if err := json.Unmarshal(kept.Bytes(), &line); err != nil || line.ID != part ||
		len(line.Owed) != 3 || line.Owed[2].Subscriber != "mail" || line.Owed[2].LastError != "Connection refused" {
		t.Errorf("kept %s: %v", kept.Bytes(), err)
	}
	want := map[states.Part]bool{{Event: part, Subscriber: "crm"}: false, {Event: part, Subscriber: "audit"}: false}
	if got := owedRows(t, db); !maps.Equal(got, want) {
		t.Errorf("remaining: %v, want %v", got, want)
	}

	// Restore the dead letter with the SQL from the runbook.
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail') ON CONFLICT DO NOTHING")
	db.Exec(t, "CREATE TABLE kept AS SELECT id, $1::jsonb AS event, now() AS kept_at FROM events.outbox WHERE id = "+fmt.Sprint(part), kept.String())
	db.Exec(t, putBackScript(t, part))
	want[states.Part{Event: part, Subscriber: "mail"}] = false
	if got := owedRows(t, db); !maps.Equal(got, want) {
		t.Errorf("restored: %v, want %v", got, want)
	}

	kept.Reset()
	n, err := actions.Discard(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead}), admin.CopyLines(&kept), actions.Order{})
	if err != nil || n != 3 {
		t.Fatalf("got %d, error %v", n, err)
	}
	if got := fixture.EventStates(t, db); !maps.Equal(got, map[int64]states.State{part: states.Retrying}) ||
		bytes.Count(kept.Bytes(), []byte("\n")) != 2 {
		t.Errorf("remaining: %v without %d; kept %s", got, deadForAll, kept.Bytes())
	}
}

// TestPutBackAfterChanges restores a dead letter whose copy has no published_at, because another
// subscriber was behind. Whatever has happened since, the event must not become due.
func TestPutBackAfterChanges(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change      string
		deadLetters int
	}{
		"the event was archived":       {"DELETE FROM events.outbox", 1},
		"the subscriber was forgotten": {"DELETE FROM events.outbox_subscriber", 0},
		"the id was reused":            {"UPDATE events.outbox SET occurred_at = occurred_at + interval '1 day'", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			id := fixture.QueryValue[int64](t, db, "SELECT events.publish('order', 42, 'InvoicePaid', '{}')")
			db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
			fixture.AddOwedRow(t, db, id, "mail", fixture.OwedDead)
			parts := []states.Part{{Event: id, Subscriber: "mail"}}
			n, err := actions.Discard(t.Context(), db.Pool, parts, admin.CopyTable(pgx.Identifier{"public", "kept"}), actions.Order{})
			if err != nil || n != 1 {
				t.Fatalf("got %d, error %v", n, err)
			}
			db.Exec(t, "UPDATE events.outbox SET published_at = now();"+c.change)

			db.Exec(t, putBackScript(t, id))
			if got := owedRows(t, db); len(got) != c.deadLetters {
				t.Errorf("restored %v, want %d dead letters", got, c.deadLetters)
			}
			if !fixture.QueryValue[bool](t, db, "SELECT published_at IS NOT NULL FROM events.outbox") {
				t.Error("the event has no published_at, so it would be delivered and audited again")
			}
		})
	}
}

// putBackScript returns the manual's script that restores an event from the table kept.
func putBackScript(t *testing.T, id int64) string {
	t.Helper()
	for _, block := range documented.Blocks(t, "../../../docs/recovery.md") {
		if block.Heading == "Putting an event back" && strings.HasPrefix(block.Text, "BEGIN;") {
			return strings.ReplaceAll(block.Text, "4711", fmt.Sprint(id))
		}
	}
	t.Fatal("docs/recovery.md has no script that puts an event back")
	return ""
}
