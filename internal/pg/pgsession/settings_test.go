package pgsession_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	showSettings = `SELECT concat_ws(' ', current_setting('client_encoding'), current_setting('transaction_isolation'),
		current_setting('statement_timeout'), current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout'),
		date '2026-01-02', (current_schemas(true))[1], current_schema())`
	ours   = "UTF8 read committed 0 0 0 2026-01-02 pg_catalog public"
	theirs = "LATIN1 serializable 7s 7s 7s 02.01.2026 public public"
)

func withOtherDefaults(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	db.SetDefaults(t, "client_encoding = LATIN1", "default_transaction_isolation = serializable", "statement_timeout = '7s'",
		"lock_timeout = '7s'", "idle_in_transaction_session_timeout = '7s'", "DateStyle = German", "search_path = public, pg_catalog")
	return db
}

func hasSettings(t *testing.T, on eventsdb.DBTX, want string) {
	t.Helper()
	var got string
	if err := on.QueryRow(t.Context(), showSettings).Scan(&got); err != nil || got != want {
		t.Errorf("settings %q, error %v, want %q", got, err, want)
	}
}

func TestSharedSessions(t *testing.T) {
	t.Parallel()
	db := withOtherDefaults(t)
	for _, options := range []string{"", "&default_query_exec_mode=exec&statement_cache_capacity=0&description_cache_capacity=0"} {
		pool, err := pgxpool.New(t.Context(), db.URL+"&pool_max_conns=1"+options)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		statements := pgsession.Statements(pool)
		if _, err := statements.Exec(t.Context(), "SELECT 1 / $1", 0); errtext.SQLState(err) != errtext.DivisionByZero {
			t.Errorf("error %v", err)
		}
		if err := statements.QueryRow(t.Context(), "SELECT WHERE false").Scan(); !errors.Is(err, pgx.ErrNoRows) {
			t.Errorf("error %v", err)
		}
		// The statement's transaction has an idle timeout, in case the process freezes.
		hasSettings(t, statements, strings.Replace(ours, "0 0 0", "0 0 5s", 1))
		for kind, want := range map[pgsession.Kind]string{
			pgsession.Writing: strings.Replace(ours, "0 0 0", "0 0 8s", 1),
			pgsession.Handler: strings.Replace(theirs, "serializable", "read committed", 1),
		} {
			if err := pgsession.Within(t.Context(), pool, kind, func(tx pgx.Tx) error { hasSettings(t, tx, want); return nil }); err != nil {
				t.Fatal(err)
			}
		}
		hasSettings(t, pool, theirs)
	}
}

func TestSessionsThatAreKept(t *testing.T) {
	t.Parallel()
	db := withOtherDefaults(t)
	for _, address := range []string{db.URL, db.LikeNeon(t), db.PgBouncer(t, "pool_mode = session").URL} {
		conn := connect(t, pgsession.Config(parse(t, address), "owner"))
		if err := pgsession.CheckDirect(t.Context(), db.Pool, conn); err != nil {
			t.Errorf("%s: %v", address, err)
		}
		hasSettings(t, pgsession.Pinned(conn), ours)
		if got := show(t, conn, "client_connection_check_interval"); got != "1s" {
			t.Errorf("%s: client_connection_check_interval = %q", address, got)
		}
	}
}

func TestIdlePoolersNeverPass(t *testing.T) {
	t.Parallel()
	db := withOtherDefaults(t)
	for _, mode := range []string{"transaction", "statement", "transaction\nserver_round_robin = 1"} {
		address := db.PgBouncer(t, "pool_mode = "+mode).URL + "&default_query_exec_mode=exec"
		for sessions := 1; sessions <= 4; sessions++ {
			conn := connect(t, pgsession.Config(parse(t, address), "owner"))
			if err := pgsession.CheckDirect(t.Context(), db.Pool, conn); !errors.Is(err, pgsession.ErrPooled) {
				t.Errorf("%q with %d sessions: %v", mode, sessions, err)
			}
			if got := show(t, conn, "statement_timeout"); got != "7s" {
				t.Errorf("the pooler's next client inherits statement_timeout = %s", got)
			}
			if mode == "statement" {
				break
			}
			var open []pgx.Tx // Open transactions force the pooler to add a session.
			for range sessions + 1 {
				tx, err := connect(t, parse(t, address)).Begin(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				open = append(open, tx)
			}
			for _, tx := range open {
				if err := tx.Rollback(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func TestPinned(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	db.Exec(t, "CREATE SEQUENCE ran")
	// Mode exec behaves like a pooler that keeps prepared statements.
	for _, mode := range []string{"cache_statement", "exec"} {
		pooler := db.PgBouncer(t, "pool_mode = session")
		conn := connect(t, pgsession.Config(parse(t, pooler.URL+"&default_query_exec_mode="+mode), "owner"))
		pinned := pgsession.Pinned(conn)
		pooler.Tell(t, "SET pool_mode = 'transaction'")
		pooler.Tell(t, "RECONNECT")
		_, _ = pinned.Exec(t.Context(), "SELECT") // The pooler then reclaims the session.
		if _, err := pinned.Exec(t.Context(), "SELECT nextval('ran')"); !errors.Is(err, pgsession.ErrSessionChanged) {
			t.Errorf("%s: error %v", mode, err)
		}
		takeLock := func(q *eventsdb.Queries) error {
			_, err := q.TryOwn(t.Context(), 1)
			return err
		}
		err := takeLock(eventsdb.New(pinned))
		if !errors.Is(err, pgsession.ErrSessionChanged) {
			t.Errorf("%s: an unprepared statement returned %v, want ErrSessionChanged", mode, err)
		}
		err = pgsession.TogetherAsOwner(t.Context(), conn, takeLock)
		if !errors.Is(err, pgsession.ErrSessionChanged) {
			t.Errorf("%s: TogetherAsOwner returned %v, want ErrSessionChanged", mode, err)
		}
	}
	lock, err := eventsdb.New(db.Pool).TryOwn(t.Context(), 1)
	if err != nil || !lock.Owned {
		t.Errorf("the lock is taken (%v), want none in the pooler's sessions", err)
	}
	var ran bool
	if err := db.Pool.QueryRow(t.Context(), "SELECT is_called FROM ran").Scan(&ran); err != nil || ran {
		t.Errorf("the statement ran: %t, %v", ran, err)
	}
}

// A disabled plan node inflates a query's cost so much that the server would JIT-compile it.
func TestPlannerDefaults(t *testing.T) {
	t.Parallel()
	const show = `SELECT concat_ws(' ', current_setting('enable_indexscan'), current_setting('enable_nestloop'), current_setting('jit'))`
	for setting, want := range map[string]string{
		"enable_indexscan = off": "on on on",
		"enable_nestloop = off":  "on on on",
		"enable_seqscan = off":   "on on off",
		"enable_sort = off":      "on on off",
	} {
		db := pgtest.EmptyDatabase(t)
		db.SetDefaults(t, "jit = on", setting)
		own := connect(t, pgsession.Dedicated(parse(t, db.URL)))
		shared := pgsession.Statements(db.Connect(t))
		for _, on := range []eventsdb.DBTX{own, shared} {
			var got string
			if err := on.QueryRow(t.Context(), show).Scan(&got); err != nil || got != want {
				t.Errorf("%s: settings %q, error %v, want %q", setting, got, err, want)
			}
		}
	}
}
