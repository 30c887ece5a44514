//go:build unix

package pgtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const insertEvent = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	VALUES ('order', gen_random_uuid(), 'order.placed', '{}')`

func run(t *testing.T, db *pgtest.DB, sql string, args ...any) {
	t.Helper()
	if _, err := db.Pool.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

func ask[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) (answer T) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), sql, args...).Scan(&answer); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return answer
}

func TestDatabase(t *testing.T) {
	t.Parallel()

	t.Run("is migrated and nobody else's", func(t *testing.T) {
		t.Parallel()
		one := pgtest.Database(t)
		two := pgtest.Database(t)
		run(t, one, insertEvent)
		if n := ask[int](t, one.Pool, "SELECT count(*) FROM events.outbox"); n != 1 {
			t.Errorf("%d events in the first", n)
		}
		if n := ask[int](t, two.Pool, "SELECT count(*) FROM events.outbox"); n != 0 {
			t.Errorf("%d events in the second", n)
		}
		if name := ask[string](t, one.Pool, "SELECT current_database()"); name != one.Name || name == two.Name {
			t.Errorf("the databases %s and %s: the first is %s", one.Name, two.Name, name)
		}
	})
	t.Run("is dropped when its test ends, even if a session was left in it", func(t *testing.T) {
		t.Parallel()
		var left *pgx.Conn
		var name string
		t.Run("test", func(t *testing.T) {
			db := pgtest.EmptyDatabase(t)
			name = db.Name
			var err error
			left, err = pgx.Connect(t.Context(), db.URL)
			if err != nil {
				t.Fatal(err)
			}
		})
		defer left.Close(context.Background())
		if err := left.Ping(t.Context()); err == nil {
			t.Error("the session that was left open is alive")
		}
		if ask[bool](t, pgtest.EmptyDatabase(t).Pool, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)", name) {
			t.Errorf("database %s exists", name)
		}
	})
}

func TestEmptyDatabase(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	if schemas := ask[int](t, db.Pool, "SELECT count(*) FROM pg_namespace WHERE nspname = 'events'"); schemas != 0 {
		t.Error("schema events is there")
	}
	if enc := ask[string](t, db.Pool, "SHOW server_encoding"); enc != "UTF8" {
		t.Errorf("encoding %s", enc)
	}
}

func TestConnect(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	one := db.Connect(t)
	two := db.Connect(t)
	if one.PgConn().PID() == two.PgConn().PID() {
		t.Error("two connections share a session")
	}
	if one.Config().Database != db.Name {
		t.Errorf("connected to %s", one.Config().Database)
	}
}

func TestThrough(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	proxy := db.Proxy(t)
	connect := func() (*pgx.Conn, error) { return pgx.Connect(t.Context(), db.Through(t, proxy)) }
	conn, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	var name string
	if err := conn.QueryRow(t.Context(), "SELECT current_database()").Scan(&name); err != nil || name != db.Name {
		t.Errorf("database %s, %v", name, err)
	}
	proxy.Cut()
	if err := conn.Ping(t.Context()); err == nil {
		t.Error("the session survived the cut")
	}
	if conn, err := connect(); err == nil {
		_ = conn.Close(t.Context())
		t.Error("connected through a cut proxy")
	}
	proxy.Heal()
	again, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	_ = again.Close(t.Context())
}

// childVariable selects the scenario that TestChild runs in a child process.
const childVariable = "PGTEST_TEST_CHILD"

func TestChild(t *testing.T) {
	switch os.Getenv(childVariable) {
	case "":
		tier.Elsewhere(t, "as a child process of another test")
	case "pass":
		db := pgtest.Database(t)
		run(t, db, insertEvent)
		conn := db.At(db.URL + "&application_name=child").Connect(t)
		if name := conn.Config().Database; !strings.HasPrefix(name, "outbox_test_") {
			t.Errorf("the test runs in the database %q", name)
		}
		t.Log(db.URL)
	case "fail":
		t.Error(pgtest.EmptyDatabase(t).URL)
	case "panic":
		fmt.Println(pgtest.EmptyDatabase(t).URL)
		panic("on purpose")
	case "leak":
		go leftOver(make(chan struct{}))
	case "keep":
		if _, err := pgtest.EmptyDatabase(t).Pool.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func leftOver(never chan struct{}) { <-never }

// serverFolder finds the folder of a temporary server in a URL.
var serverFolder = regexp.MustCompile(`%2Ftmp%2Foutbox-pg-\w+`)

// waitGone waits until a server's folder is removed, which is the last step of its clean-up.
func waitGone(t *testing.T, escaped string) {
	t.Helper()
	folder, err := url.QueryUnescape(escaped)
	if err != nil || folder == "" {
		t.Fatalf("no folder in the output: %q, %v", escaped, err)
	}
	pgtest.Eventually(t, func() error {
		if _, err := os.Stat(folder); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("%s is still there (%v)", folder, err)
		}
		return nil
	})
}

// runChild returns what the child printed, and its exit code.
func runChild(t *testing.T, what string, env ...string) (string, int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestChild$", "-test.v")
	cmd.Env = append(append(os.Environ(), "OUTBOX_TEST_DATABASE_URL=", "PGTEST_FOLDER=", childVariable+"="+what), env...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestMainOf(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	for _, tc := range []struct {
		name, child string
		code        int
		says        string
		server      bool // whether the output names the server's folder
	}{
		{"a test that passes exits with 0 and leaves no server", "pass", 0, "PASS", true},
		{"a test that fails exits with 1 and leaves no server", "fail", 1, "--- FAIL: TestChild", true},
		{"a test that panics exits with 2 and leaves no server", "panic", 2, "panic: on purpose", true},
		{"a test that leaves a goroutine behind fails and names it", "leak", 1, "leftOver", false},
		{"a test that keeps a connection fails and says so", "keep", 1, "1 connections were not released", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			out, code := runChild(t, tc.child)
			if code != tc.code || !strings.Contains(out, tc.says) {
				t.Errorf("exit code %d, want %d, and output with %q:\n%s", code, tc.code, tc.says, out)
			}
			if tc.server {
				waitGone(t, serverFolder.FindString(out))
			}
		})
	}
}

func TestGivenServer(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	t.Run("is used and left as it was", func(t *testing.T) {
		t.Parallel()
		server := pgtest.Cluster(t)
		admin, err := pgx.Connect(t.Context(), server.URL("postgres"))
		if err != nil {
			t.Fatal(err)
		}
		defer admin.Close(context.Background())
		databases := func() (names string) {
			err := admin.QueryRow(t.Context(), "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database").Scan(&names)
			if err != nil {
				t.Fatal(err)
			}
			return names
		}
		before := databases()
		// Without usable binaries, the child can only pass by using the given server.
		out, code := runChild(t, "pass", "OUTBOX_TEST_DATABASE_URL="+server.URL("postgres"), "OUTBOX_PG_BINDIR=/nonexistent")
		if code != 0 {
			t.Errorf("exit code %d:\n%s", code, out)
		}
		if after := databases(); after != before {
			t.Errorf("databases before: %s, after: %s", before, after)
		}
	})
	t.Run("needs no query", func(t *testing.T) {
		t.Parallel()
		db := pgtest.DatabaseOn(t, pgtest.Cluster(t))
		server := "postgres://postgres@" + db.Proxy(t).Addr()
		for _, rest := range []string{"", "/", "/postgres", "/postgres?", "/postgres?connect_timeout=60", "?dbname=postgres", "/postgres?database=postgres"} {
			out, code := runChild(t, "pass", "OUTBOX_TEST_DATABASE_URL="+server+rest)
			if code != 0 {
				t.Errorf("%q: exit code %d:\n%s", rest, code, out)
			}
		}
	})
	t.Run("must be a URL", func(t *testing.T) {
		t.Parallel()
		out, code := runChild(t, "pass", "OUTBOX_TEST_DATABASE_URL=host=localhost dbname=postgres")
		if code != 1 || !strings.Contains(out, "OUTBOX_TEST_DATABASE_URL: want a URL") {
			t.Errorf("exit code %d:\n%s", code, out)
		}
	})
}
