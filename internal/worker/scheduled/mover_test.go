package scheduled_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/worker/scheduled"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// schedule schedules one event for each number from first to last, with that number as its key and
// data. at is an SQL expression for the due time.
func schedule(t *testing.T, db *pgtest.DB, first, last int, at string) {
	t.Helper()
	db.Exec(t, "SELECT events.schedule(n::text, "+at+", 'order', 1, 'Due', to_jsonb(n)) FROM generate_series($1::int, $2) n", first, last)
}

// assertSQL fails the test unless the SQL condition is true.
func assertSQL(t *testing.T, db outbox.Querier, condition string, args ...any) {
	t.Helper()
	var is bool
	if err := db.QueryRow(t.Context(), "SELECT "+condition, args...).Scan(&is); err != nil || !is {
		t.Errorf("not true: %s (%v)", condition, err)
	}
}

const published = "ARRAY(SELECT (payload->>'data')::int FROM events.outbox ORDER BY id)"

func move(t *testing.T, m *scheduled.Mover, moved, refused int) scheduled.Result {
	t.Helper()
	r, err := m.MoveDue(t.Context())
	if err != nil || r.Moved != moved || r.Refused != refused {
		t.Fatalf("%+v, %v; want %d moved and %d refused", r, err, moved, refused)
	}
	return r
}

func begin(t *testing.T, db *pgtest.DB) pgx.Tx {
	t.Helper()
	tx, err := db.Connect(t).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

func TestMoversBehindPoolerKeepOrder(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	schedule(t, db, 1501, 2500, "now() - interval '1 min'")
	schedule(t, db, 1, 1500, "now() - interval '1 hour'")
	schedule(t, db, 0, 0, "'2999-01-01Z'")
	db.SetDefaults(t, "default_transaction_isolation = 'serializable'")
	pool, err := pgxpool.New(t.Context(), db.PgBouncer(t, "pool_mode = transaction").URL)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	var movers sync.WaitGroup
	for range 3 {
		movers.Go(func() {
			if r, err := (&scheduled.Mover{DB: pool}).MoveDue(t.Context()); err != nil || r.NextDue.Year() != 2999 {
				t.Errorf("%+v, %v", r, err)
			}
			assertSQL(t, db.Pool, published+" = ARRAY(SELECT generate_series(1, 2500))")
		})
	}
	movers.Wait()
}

func TestIdleMoverWritesNothingAndReadsLittle(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "VACUUM ANALYZE events.outbox_scheduled") // the plans are made for an empty table
	tx := begin(t, db)
	m := &scheduled.Mover{DB: tx}
	if r := move(t, m, 0, 0); !r.NextDue.IsZero() {
		t.Errorf("next due at %s", r.NextDue)
	}
	schedule(t, db, 1, 500, "now() + interval '1 hour'")
	move(t, m, 0, 0)
	assertSQL(t, tx, "pg_current_xact_id_if_assigned() IS NULL")
	schedule(t, db, 0, 0, "now() - interval '1 hour'")
	move(t, m, 1, 0)
	assertSQL(t, tx, "sum(pg_stat_get_xact_tuples_returned(oid)) < 20 FROM pg_class WHERE relname LIKE 'outbox_scheduled%'")
}

func TestRefusedEventStopsNoOther(t *testing.T) {
	t.Parallel()
	const when = " FOR EACH ROW WHEN (NEW.payload->>'data' = '70') EXECUTE FUNCTION picky()"
	for says, c := range map[string]struct{ body, obstacle string }{
		"check constraint": {"", "CREATE FUNCTION picky(JSONB) RETURNS BOOLEAN RETURN $1->>'data' <> '70'; ALTER TABLE events.outbox ADD CHECK (picky(payload))"},
		"skipped":          {"RETURN NULL", "CREATE TRIGGER picky BEFORE INSERT ON events.outbox" + when},
		"at commit":        {"RAISE 'at commit'", "CREATE CONSTRAINT TRIGGER picky AFTER INSERT ON events.outbox INITIALLY DEFERRED" + when},
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			if c.body != "" {
				db.Exec(t, "CREATE FUNCTION picky() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN "+c.body+"; END $$")
			}
			db.Exec(t, c.obstacle)
			schedule(t, db, 1, 120, "now() - interval '1 hour'")
			var log bytes.Buffer
			m := &scheduled.Mover{DB: db.Pool, Log: zerolog.New(&log)}
			r := move(t, m, 119, 1)
			assertSQL(t, db.Pool, published+" = array_remove(ARRAY(SELECT generate_series(1, 120)), 70)")
			assertSQL(t, db.Pool, "last_error ~ $1 AND retry_at = $2 FROM events.outbox_scheduled", says, r.NextDue)
			if !strings.Contains(log.String(), "scheduled_refused") {
				t.Errorf("the log has %q", &log)
			}
			move(t, m, 0, 0)
			db.Exec(t, "DROP FUNCTION picky CASCADE; UPDATE events.outbox_scheduled SET retry_at = now()")
			move(t, m, 1, 0)
		})
	}
}

func TestOpenCancelHoldsOnlyItsEvent(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	schedule(t, db, 1, 2, "now()")
	tx := begin(t, db)
	m := &scheduled.Mover{DB: db.Pool}
	assertSQL(t, tx, "events.cancel('1')")
	if r := move(t, m, 1, 0); r.NextDue.IsZero() {
		t.Error("the locked event is forgotten")
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	move(t, m, 1, 0)
	assertSQL(t, db.Pool, "NOT events.cancel('1')")
}

func TestCancelRacesWithDue(t *testing.T) {
	t.Parallel()
	const races = 1000
	db := pgtest.Database(t)
	m := &scheduled.Mover{DB: db.Pool}
	late := []int{}
	// The side that has lost gets a head start, which keeps the races close on any machine.
	var headStart time.Duration
	for n := range races {
		schedule(t, db, n, n, "now()")
		moved := make(chan error)
		time.AfterFunc(headStart, func() { _, err := m.MoveDue(t.Context()); moved <- err })
		time.Sleep(-headStart)
		var cancelled bool
		err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) (err error) {
			cancelled, err = outbox.Cancel(t.Context(), tx, fmt.Sprint(n))
			return err
		})
		if err := errors.Join(err, <-moved); err != nil {
			t.Fatal(err)
		}
		if cancelled {
			headStart -= 20 * time.Microsecond
		} else {
			headStart += 20 * time.Microsecond
			late = append(late, n)
		}
	}
	move(t, m, 0, 0)
	assertSQL(t, db.Pool, published+" = $1", late)
	t.Logf("%d of %d cancels came too late", len(late), races)
	if len(late)%races == 0 {
		t.Error("one side has won all races")
	}
}

type logLines chan string

func (l logLines) Write(p []byte) (int, error) { l <- string(p); return len(p), nil }

func TestRunOutlastsTableSwap(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	log := make(logLines, 10)
	m := &scheduled.Mover{DB: db.Connect(t), Log: zerolog.New(log)}
	logs := func(want string) {
		t.Helper()
		select {
		case line := <-log:
			if !strings.Contains(line, want) {
				t.Fatalf("%s, want %s", line, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("no %s", want)
		}
	}
	schedule(t, db, 1, 1, "now()")
	move(t, m, 1, 0) // the session has plans for the old table now
	db.Exec(t, "ALTER TABLE events.outbox RENAME TO old")
	schedule(t, db, 2, 2, "now()")
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.Run(ctx, func() bool { return true }) })
	defer running.Wait()
	defer stop()
	logs("scheduled_stalled")
	db.Exec(t, "CREATE TABLE events.outbox (LIKE events.old INCLUDING ALL)")
	logs("scheduled_recovered")
	assertSQL(t, db.Pool, published+" = '{2}'")
}
