package migrations_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/worker/preflight"
	"github.com/outbox/outbox/migrations"
)

// searchHasTwo publishes events 1 to 3, and leaves 4 unpublished. Group search has got 1 and 4.
const searchHasTwo = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
	SELECT 'order', events.aggregate_id('order', i), 'Placed', '{}', CASE WHEN i < 4 THEN now() END FROM generate_series(1, 4) i;
	INSERT INTO events.outbox_group VALUES ('search', 1);
	INSERT INTO events.outbox_subscriber (name, group_name, patterns, since) VALUES ('search/index', 'search', '{Pl%}', '-infinity');
	INSERT INTO events.outbox_mark VALUES ('search/index', 0, B'01001'::bit(1024))`

// eventsAndBits lists the ids of the events and of the marks. A row without any set bit is shown
// too.
const eventsAndBits = `SELECT format('events %s, bits %s', ARRAY(SELECT id FROM events.outbox ORDER BY id),
	ARRAY(SELECT block * 1024 + i FROM events.outbox_mark LEFT JOIN generate_series(0, 1023) i ON get_bit(bits, i) = 1 ORDER BY 1))`

func oweEvent(id int, subscriber string, onward bool) string {
	return fmt.Sprintf(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, '%s', aggregate_type, aggregate_id, %t FROM events.outbox WHERE id = %d ON CONFLICT DO NOTHING;`, subscriber, onward, id)
}

func TestTriggersOfGroups(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, searchHasTwo)
	const (
		deleteAll = "; SET CONSTRAINTS ALL IMMEDIATE; DELETE FROM events.outbox" // as if it committed
		set       = "UPDATE events.outbox_subscriber SET "
		owed      = "SELECT ARRAY(SELECT concat_ws(':', outbox_id, onward, retry_count) FROM events.outbox_owed)::text"
	)
	for name, c := range map[string]struct{ do, ask, want string }{
		"pending events stay":              {deleteAll, eventsAndBits, "events {2,3}, bits {}"},
		"so do unpublished ones":           {"DELETE FROM events.outbox_mark" + deleteAll, eventsAndBits, "events {1,2,3,4}, bits {}"},
		"so do owed ones":                  {oweEvent(4, "search/index", false) + deleteAll, eventsAndBits, "events {2,3,4}, bits {4}"},
		"unwanted types go":                {set + "patterns = '{Paid}'" + deleteAll, eventsAndBits, "events {}, bits {}"},
		"events before the first start go": {set + "since = now()" + deleteAll, eventsAndBits, "events {}, bits {}"},
		"a missing unnamed one keeps them": {set + "group_name = '', missing_since = now()" + deleteAll, eventsAndBits, "events {2,3}, bits {}"},
		"TRUNCATE clears all bits":         {"TRUNCATE events.outbox CASCADE", eventsAndBits, "events {}, bits {}"},
		"a former table clears none":       {likeAll + fill + swap + deleteAll + "_old; TRUNCATE events.outbox_old CASCADE", eventsAndBits, "events {1,2,3,4}, bits {1,4}"},
		"receipts go with their event": {
			"INSERT INTO events.outbox_receipt VALUES (1, 'a'), (2, 'a')" + deleteAll, "SELECT array_agg(outbox_id)::text FROM events.outbox_receipt", "{2}",
		},
		"a wanted event is not nobody's": {oweEvent(2, "", false), owed, "{}"},
		"an unwanted one is":             {set + "patterns = '{Paid}';" + oweEvent(2, "", false), owed, "{2:f:0}"},
		"an onward row replaces a plain one": {
			oweEvent(4, "mail", false) + "UPDATE events.outbox_owed SET retry_count = 3;" + oweEvent(4, "mail", true), owed, "{4:t:3}",
		},
		"a handler's transaction goes by the bit": {
			"", "SELECT array_agg(i)::text FROM generate_series(1, 4) i, events.outbox_complete(i, 'search/index') WHERE first", "{2,3}",
		},
	} {
		t.Run(name, func(t *testing.T) {
			if got := tryOut[string](t, db, c.do, c.ask); got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

// tryOut runs statements and then the query ask in a new session, and rolls everything back.
func tryOut[T any](t *testing.T, db *pgtest.DB, statements, ask string) (answer T) {
	t.Helper()
	conn := db.Connect(t)
	_, err := conn.Exec(t.Context(), "BEGIN; SET LOCAL statement_timeout = '30s';"+statements)
	if err == nil {
		err = conn.QueryRow(t.Context(), ask).Scan(&answer)
	}
	if _, ended := conn.Exec(t.Context(), "ROLLBACK"); err != nil || ended != nil {
		t.Fatal(err, ended)
	}
	return answer
}

// The session plans the functions' statements while the tables are almost empty.
func TestFunctionsWithStaleStatistics(t *testing.T) {
	t.Parallel()
	const (
		pages = `(SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE relname ~ '^outbox')`
		owe   = "INSERT INTO events.outbox_owed SELECT id, %s, aggregate_type, aggregate_id, true FROM events.outbox"
		grow  = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
			SELECT 'order', gen_random_uuid(), 'Placed', '{}', now() FROM generate_series(5, 6200);
			INSERT INTO events.outbox_mark SELECT 'search/index', b, ~0::bit(1024) FROM generate_series(1, 2000) b;
			INSERT INTO events.outbox_owed SELECT id, 'search/index', aggregate_type, aggregate_id, false FROM events.outbox WHERE id <= 6000;`
	)
	for name, c := range map[string]struct {
		statement string
		most      int
	}{
		"delete":   {"DELETE FROM events.outbox", 30},
		"replay":   {fmt.Sprintf(owe, "'search/index'"), 30},
		"nobody's": {fmt.Sprintf(owe, "''"), 15},
		"complete": {"SELECT events.outbox_complete(id, 'search/index') FROM events.outbox", 30},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, searchHasTwo, "ALTER TABLE events.outbox_owed DROP CONSTRAINT outbox_owed_outbox_id_fkey", // PostgreSQL plans that check
				"VACUUM ANALYZE events.outbox, events.outbox_owed, events.outbox_mark, events.outbox_receipt")
			got := tryOut[int](t, db, strings.Repeat("SAVEPOINT s;"+c.statement+"; ROLLBACK TO s;", 6)+grow+
				"SELECT set_config('test.before', "+pages+"::text, true);"+c.statement+" WHERE id > 6000",
				"SELECT (("+pages+" - current_setting('test.before')::int) / 200)::int")
			if got > c.most {
				t.Errorf("%d pages for each event, want at most %d", got, c.most)
			}
		})
	}
}

func TestRepairOfProgress(t *testing.T) {
	t.Parallel()
	const (
		silently = "SET LOCAL session_replication_role = replica; "
		rewind   = "; ALTER SEQUENCE events.outbox_id_seq RESTART;"
	)
	for name, c := range map[string]struct {
		change, said, left string
		stops              bool // no worker starts before the repair
	}{
		"a swap leaves out what a group lacks": {change: likeAll + fill + " WHERE id = 4" + swap, said: "copied 2 events back", left: "events {2,3,4}, bits {4}"},
		"a swap gives an id again":             {change: likeAll + fill + " WHERE id > 1" + swap + rewind + insert, said: "may get 1 event twice", left: "events {1,2,3,4}, bits {4}"},
		"an older table is restored, and gives an id again": {
			change: "ALTER SEQUENCE events.outbox_id_seq OWNED BY NONE RESTART 4;" + likeAll + fill + " WHERE id < 4" + swap + dropOld + ";" + insert,
			said:   "may get 1 event twice", left: "events {1,2,3,4}, bits {1}", stops: true,
		},
		"the events are deleted without triggers": {
			change: silently + "DELETE FROM events.outbox" + rewind + insert, said: "repaired progress", left: "events {1}, bits {}", stops: true,
		},
		"the trigger is off": {
			change: "ALTER TABLE events.outbox DISABLE TRIGGER outbox_clear_marks; DELETE FROM events.outbox", said: "repaired trigger", left: "events {2,3}, bits {}",
		},
		"the subscribers are dropped": {change: "DROP TABLE events.outbox_subscriber CASCADE", said: "repaired table", left: "events {1,2,3,4}, bits {1,4}", stops: true},
		"the groups are emptied":      {change: "TRUNCATE events.outbox_group", said: "repaired list of groups", left: "events {1,2,3,4}, bits {1,4}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, searchHasTwo, c.change)
			if _, err := preflight.Check(t.Context(), db.Connect(t), preflight.Needs{}, zerolog.Nop()); errors.Is(err, preflight.ErrNotMigrated) != c.stops {
				t.Errorf("a worker before the repair: %v", err)
			}
			assertSaid(t, repair(t, db), c.said)
			if left := query[string](t, db, eventsAndBits); left != c.left {
				t.Errorf("%s, want %s", left, c.left)
			}
			if !query[bool](t, db, "SELECT since = '-infinity' FROM events.outbox_subscriber s JOIN events.outbox_group g ON g.name = s.group_name") {
				t.Error("the group has lost its place")
			}
			if _, err := preflight.Check(t.Context(), db.Connect(t), preflight.Needs{}, zerolog.Nop()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestDownKeepsProgress(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 16)
	exec(t, db, searchHasTwo)
	_, err := migrations.Down(t.Context(), config(t, db))
	assertOneLine(t, err, "groups: search", "`outbox group rename NAME ''`")
	exec(t, db, "UPDATE events.outbox_subscriber SET group_name = '', name = 'index', since = now(), missing_since = now()")
	_, err = migrations.Down(t.Context(), config(t, db))
	assertOneLine(t, err, "missed: index", "outbox subscriber forget")
	if err := migrations.DownAll(t.Context(), config(t, db)); err != nil {
		t.Error(err)
	}
}

// A session locks one table, and requests the others while the migration waits for that table. The
// migration has a longer deadlock_timeout, so that a deadlock would abort the other session.
func TestGroupsMigrateBesideOtherSessions(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.Database(t)
	other := db.Connect(t)
	longDeadlockTimeout := config(t, db)
	longDeadlockTimeout.RuntimeParams["deadlock_timeout"] = "1min"
	tables := []string{"events.outbox", "events.outbox_owed", "events.outbox_subscriber", "events.outbox_discarded"}
	for _, first := range tables {
		down(t, db, 15)
		if _, err := other.Exec(t.Context(), "BEGIN; LOCK "+first+" IN ROW EXCLUSIVE MODE"); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- migrations.Up(t.Context(), longDeadlockTimeout, nil) }()
		_, err := other.Exec(t.Context(), "SET LOCAL statement_timeout = '1min'; SET LOCAL deadlock_timeout = '900ms';"+
			pgtest.AwaitWaiter+"LOCK "+strings.Join(tables, ", ")+" IN ROW EXCLUSIVE MODE; COMMIT")
		if err := errors.Join(err, <-ended); err != nil {
			t.Fatalf("with %s first: %v", first, err)
		}
	}
}

// Migration 29 takes the locks that stop workers in one step, which it can give up and try again. A
// worker that waited for an earlier lock would keep its own, and the migration could not finish.
func TestWorkersRunUntilTheLastLocksOf29(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 28)
	vacuum := db.Connect(t)
	_, err := vacuum.Exec(t.Context(), "BEGIN; LOCK events.outbox_scheduled IN SHARE UPDATE EXCLUSIVE MODE")
	expect.NoError(t, err)
	target := config(t, db)
	ended := make(chan error, 1)
	go func() { ended <- migrations.Up(t.Context(), target, nil) }()

	_, err = vacuum.Exec(t.Context(), "SET LOCAL statement_timeout = '1min';"+pgtest.AwaitWaiter+`
		LOCK events.outbox, events.outbox_owed, events.outbox_mark, events.outbox_receipt, events.outbox_subscriber,
			events.outbox_subscription, events.outbox_period, events.outbox_attempt IN ROW EXCLUSIVE MODE NOWAIT;
		LOCK events.outbox_action IN ACCESS SHARE MODE NOWAIT`)
	if err != nil {
		t.Errorf("a worker would wait: %v", err)
	}
	_, err = vacuum.Exec(t.Context(), "ROLLBACK")
	expect.NoError(t, errors.Join(err, <-ended))
}

// A worker holds one table, and needs events.outbox while the rollback waits for the first.
func TestDownOf29BesideAWorker(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, first := range []string{"events.outbox_owed", "events.outbox_subscriber", "events.outbox_scheduled"} {
		db := pgtest.Database(t)
		down(t, db, 29)
		worker := db.Connect(t)
		if _, err := worker.Exec(t.Context(), "BEGIN; LOCK "+first+" IN ACCESS SHARE MODE"); err != nil {
			t.Fatal(err)
		}
		target := config(t, db)
		ended := make(chan error, 1)
		go func() {
			_, err := migrations.Down(t.Context(), target)
			ended <- err
		}()
		_, err := worker.Exec(t.Context(), "SET LOCAL statement_timeout = '1min';"+
			pgtest.AwaitWaiter+"LOCK events.outbox IN ACCESS SHARE MODE; COMMIT")
		if err := errors.Join(err, <-ended); err != nil {
			t.Errorf("with %s first: %v", first, err)
		}
	}
}

func TestAggregateIDWithBackslashEscapes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if !db.BackslashEscapes(t) {
		tier.Elsewhere(t, "on PostgreSQL 18 and earlier")
	}
	const ask = "SELECT events.aggregate_id('customer', 42)::text"
	got := tryOut[string](t, db, "SET standard_conforming_strings = off", ask)
	down(t, db, 15)
	if want := query[string](t, db, ask); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
