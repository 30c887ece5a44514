package testdb_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const childVariable = "TESTDB_TEST_CHILD"

// TestChild creates databases on an external server, and exits without cleaning up, like a killed
// process.
func TestChild(t *testing.T) {
	if os.Getenv(childVariable) == "" {
		tier.Elsewhere(t, "as a child process of another test")
	}
	s, err := testdb.Shared()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println(s.New(t, nil).Name)
	_, _ = io.ReadAll(os.Stdin)
	os.Exit(0)
}

// TestLeftOver checks that a process drops the databases that an exited process left on an external
// server. The databases of running processes and of developers must remain.
func TestLeftOver(t *testing.T) {
	t.Parallel()
	server := pgtest.Cluster(t)
	admin, err := pgx.Connect(t.Context(), server.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close(context.Background())
	count := func(query, prefix string) (n int) {
		if err := admin.QueryRow(t.Context(), query, prefix+"%").Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	databases := func(prefix string) int {
		return count("SELECT count(*) FROM pg_database WHERE datname LIKE $1", prefix)
	}
	begin := func() (prefix string, end func()) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestChild$")
		cmd.Env = append(os.Environ(), childVariable+"=1", "OUTBOX_TEST_DATABASE_URL="+server.URL("postgres"))
		stdin, errIn := cmd.StdinPipe()
		stdout, errOut := cmd.StdoutPipe()
		if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
			t.Fatal(err)
		}
		var name string
		if _, err := fmt.Fscanln(stdout, &name); err != nil {
			t.Fatal(err)
		}
		prefix = name[:strings.LastIndex(name, "_")]
		return prefix, func() {
			_ = stdin.Close()
			if err := cmd.Wait(); err != nil {
				t.Error(err)
			}
			pgtest.Eventually(t, func() error {
				if n := count("SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE $1 OR datname LIKE $1", prefix); n > 0 {
					return fmt.Errorf("%d sessions of %s", n, prefix)
				}
				return nil
			})
		}
	}

	const somebodys = "outbox_test_payments_2"
	if _, err := admin.Exec(t.Context(), "CREATE DATABASE "+somebodys); err != nil {
		t.Fatal(err)
	}

	first, endFirst := begin()
	second, endSecond := begin()
	one := databases(first)
	two := databases(second)
	if one != 2 || two != 2 {
		t.Errorf("two processes have %d and %d databases", one, two)
	}
	endFirst()
	third, endThird := begin()
	one = databases(first)
	two = databases(second)
	three := databases(third)
	if one != 0 || two != 2 || three != 2 {
		t.Errorf("after the end of the first: %d, %d and %d databases", one, two, three)
	}
	if databases(somebodys) != 1 {
		t.Error("a database that a person made is gone")
	}
	endSecond()
	endThird()
}

func TestPoolerIsRefused(t *testing.T) {
	t.Parallel()
	pooler := pgtest.Database(t).PgBouncer(t, "pool_mode = transaction")
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestChild$")
	child.Env = append(os.Environ(), childVariable+"=1", "OUTBOX_TEST_DATABASE_URL="+pooler.URL)
	out, err := child.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "OUTBOX_TEST_DATABASE_URL: the URL leads through a pooler") {
		t.Errorf("the test ended with %v: %s", err, out)
	}
}
