package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// startReceiver runs `outbox receive` on a port of this machine.
func startReceiver(t *testing.T, db *pgtest.DB, args ...string) (r *running, address string) {
	t.Helper()
	r = start(t, db, strings.NewReader(""), append([]string{"receive", "--listen", ":0"}, args...)...)
	return r, regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(r.stderr.waitFor(t, contains(`"receiving"`)))
}

// Two services use only the CLI. One sends its events to the other, which prints them.
func TestReceiveCommand(t *testing.T) {
	t.Parallel()
	from := pgtest.Database(t)
	to := pgtest.Database(t)
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	receiver, address := startReceiver(t, to, "--secret-file", secret)
	startWorker(t, from, "--sink", "http://"+address, "--webhook-secret-file", secret)
	for path, want := range map[string]int{"/livez": http.StatusOK, "/readyz": http.StatusOK, "/": http.StatusMethodNotAllowed} {
		response, err := http.Get("http://" + address + path)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s answers %s", path, response.Status)
		}
	}
	ids := insert(t, from, 20)

	// By default a sink gets no received events. Explicit types, even "*", include them.
	everything := startWorker(t, to, "--sink", "stdout")
	eventually(t, to, len(ids), "SELECT count(*)::int FROM events.outbox_failures WHERE dead AND last_error LIKE '%nobody handles InvoicePaid: a sink for every type sends no received events%'")
	everything.stop()
	everything.ends(t)
	outboxOn(t, to, "events", "retry", "--all", "--yes").succeeds(t)
	// The dead letters have published_at, so the new sink sees them only with --since.
	everything = startWorker(t, to, "--since", "1h", "--sink", "everything=discard", "--sink", "stdout", "--sink-types", "stdout=*")
	text := everything.stdout.waitFor(t, lines(len(ids)))
	if !strings.Contains(text, `"type":"InvoicePaid"`) || !strings.Contains(text, `"causationid":`) {
		t.Errorf("printed %s", text)
	}
	everything.stderr.waitFor(t, contains("received_events_are_not_sent_on"))
	pgtest.Eventually(t, func() error {
		var left int
		err := to.Pool.QueryRow(t.Context(), undeliveredEvents).Scan(&left)
		if err == nil && left > 0 {
			err = fmt.Errorf("%d events wait", left)
		}
		return err
	})
	receiver.stop()
	if code := receiver.ends(t); code != cli.ExitOK {
		t.Errorf("exit code %d: %s", code, receiver.stderr)
	}
}

// A receiver is ready only while it can store events.
func TestReceiverReadiness(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	_, address := startReceiver(t, db)
	answers := func(want string) {
		t.Helper()
		pgtest.Eventually(t, func() error {
			response, err := http.Get("http://" + address + "/readyz")
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if text, err := io.ReadAll(response.Body); err != nil || strings.TrimSpace(string(text)) != want {
				return fmt.Errorf("%s %s, %v", response.Status, text, err)
			}
			return nil
		})
	}
	answers("")
	conn := db.Connect(t)
	database := pgx.Identifier{db.Pool.Config().ConnConfig.Database}.Sanitize()
	exec := func(sql string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec("ALTER DATABASE " + database + " SET default_transaction_read_only = on")
	exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	answers("the database is read-only")
	exec("ALTER DATABASE " + database + " RESET default_transaction_read_only")
	answers("")
}

func TestReceiveRefuses(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "receive").fails(t, cli.ExitUsage, "needs --listen")
	outboxOn(t, db, "receive", "--listen", "0.0.0.0:0").fails(t, cli.ExitUsage, "give --secret-file")
	outboxOn(t, db, "receive", "--listen", ":0", "--secret-file", "/dev/null").fails(t, cli.ExitUsage, "holds no secret")
	outboxOn(t, db, "receive", "--from", "ftp://localhost").fails(t, cli.ExitUsage, "unknown source")
	outboxOn(t, db, "receive", "--from", "redis://127.0.0.1:1").fails(t, cli.ExitUsage, "?group=outbox-"+db.Name)
	outboxOn(t, db, "receive", "--from", "nats://localhost", "--secret-file", "/dev/null").fails(t, cli.ExitUsage, "is only for --listen")
	if _, err := db.Pool.Exec(t.Context(), "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT 14'"); err != nil {
		t.Fatal(err)
	}
	outboxOn(t, db, "receive", "--listen", ":0").fails(t, cli.ExitFailure, "run `outbox migrate up`")
}
