package outboxtest_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/shellenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/tempdb/testdb"
	"github.com/outbox/outbox/outboxtest"
)

// deliverOne publishes an event, and calls handle for it in a transaction.
func deliverOne(t *testing.T, db *outboxtest.DB, handle func()) {
	t.Helper()
	publish(t, db, shipped.Message(1, "by sea"))
	outboxtest.Group("mail").Deliver(t, db, func(w *outbox.Worker) {
		_ = shipped.SubscribeTx(w, "receipts", db.Pool, func(context.Context, pgx.Tx, *outbox.Event, string) error {
			handle()
			return nil
		})
	})
}

// TestService is a service's test suite. Other tests run it in a child process.
func TestService(t *testing.T) {
	if os.Getenv(childVariable) == "" {
		tier.Elsewhere(t, "as a child process of another test")
	}
	t.Run("drivers", func(t *testing.T) {
		db := outboxtest.New(t, migrate)
		deliverOne(t, db, func() {})
		for _, driver := range []string{"pgx", "postgres"} {
			own, err := sql.Open(driver, db.URL)
			if err != nil {
				t.Fatal(err)
			}
			defer own.Close()
			_, err = own.ExecContext(t.Context(), "DELETE FROM orders")
			if err != nil {
				t.Errorf("the driver %s: %v", driver, err)
			}
		}
	})
	t.Run("greedy", func(t *testing.T) {
		db := outboxtest.New(t, nil)
		for range db.Stat().MaxConns() {
			conn, err := db.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Release()
		}
	})
	for i := range 64 {
		t.Run(fmt.Sprint("parallel", i), func(t *testing.T) {
			t.Parallel()
			deliverOne(t, outboxtest.New(t, nil), func() {})
		})
	}
}

func runService(t *testing.T, subtests string, variables ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestService$/"+subtests, "-test.parallel=64")
	cmd.Env = slices.Concat(os.Environ(), variables, []string{childVariable + "=service"})
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// serverWith starts a server with a limit of connections, and returns the variable that selects it.
func serverWith(t *testing.T, connections string) string {
	server := pgtest.Cluster(t, func(o *temppg.Options) { o.Settings = map[string]string{"max_connections": connections} })
	return testdb.URLVariable + "=" + server.URL("postgres")
}

func TestShellVariablesHaveNoEffect(t *testing.T) {
	t.Parallel()
	shell := strings.Fields(`PGHOST=/nowhere PGPORT= PGDATABASE=production PGUSER=owner PGPASSWORD=secret
		PGSSLMODE=verify-full PGSSLROOTCERT=system PGSSLCERT=/nowhere PGSSLKEY=/nowhere`)
	for _, name := range shellenv.Settings {
		shell = append(shell, name+"=invalid")
	}
	for _, server := range []string{testdb.URLVariable + "=", serverWith(t, "100")} {
		out, err := runService(t, "drivers", append(shell, server)...)
		if err != nil {
			t.Errorf("with %s: got %v, want a test that passes:\n%s", server, err, out)
		}
	}
}

func TestParallelTestsShareASmallServer(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	out, err := runService(t, "parallel", serverWith(t, "60"))
	if err != nil {
		t.Errorf("got %v, want 64 tests that pass with 60 connections:\n%s", err, out)
	}
}

func TestFullServerNamesTheFlags(t *testing.T) {
	t.Parallel()
	for subtest, connections := range map[string]string{"drivers": "4", "greedy": "10"} {
		out, err := runService(t, subtest, serverWith(t, connections))
		if err == nil || !strings.Contains(out, "-p 1 -parallel") {
			t.Errorf("%s: got %v, want a failure that names the flags:\n%s", subtest, err, out)
		}
	}
}

func TestDeliverIgnoresTheRateAndKeepsTheConcurrency(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	publish(t, db, shipped.Message(1, "by sea"), shipped.Message(2, "by air"), shipped.Message(3, "by rail"))
	var running sync.WaitGroup
	running.Add(3)
	meet := func(context.Context, *outbox.Event, string) error {
		running.Done()
		running.Wait()
		return nil
	}
	outboxtest.Group("mail").Deliver(t, db, func(w *outbox.Worker) {
		_ = shipped.Subscribe(w, "mail", meet, outbox.WithRate(1, time.Hour), outbox.WithConcurrency(3))
	})
}
