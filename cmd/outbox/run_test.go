package main

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/release"
)

const (
	// published counts the events that have published_at.
	published = "SELECT count(*) FROM events.outbox WHERE published_at IS NOT NULL"
	// deliveredEvents counts the events that all of their sinks have accepted.
	deliveredEvents = published + " AND id NOT IN (SELECT outbox_id FROM events.outbox_owed)"
	// undeliveredEvents counts the other events.
	undeliveredEvents = "SELECT count(*) - (" + deliveredEvents + ") FROM events.outbox"
	// unsettledEvents counts the events without published_at, except those that every subscriber
	// has read and that wait only for an owed row.
	unsettledEvents = `SELECT count(*) FROM events.outbox e WHERE published_at IS NULL
		AND (id NOT IN (SELECT outbox_id FROM events.outbox_owed) OR EXISTS (
			SELECT FROM events.outbox_subscriber s WHERE e.event_type LIKE ANY (s.patterns)
				AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))))`
	// neverFailed counts the events without a stored failure.
	neverFailed = "SELECT count(*) FROM events.outbox WHERE retry_count = 0 AND id NOT IN (SELECT id FROM events.outbox_failures)"
	// untouchedEvents counts the events without any outcome, not even a subscriber's mark.
	untouchedEvents = neverFailed + ` AND published_at IS NULL
		AND NOT EXISTS (SELECT FROM events.outbox_subscriber s, events.outbox_bit(s.name, outbox.id))`
)

func TestRunToStdout(t *testing.T) {
	t.Parallel()

	t.Run("prints an event as one CloudEvent a line, and marks it", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		r := startWorker(t, db, "--sink", "stdout")
		outboxOn(t, db, "publish", "--aggregate-type", "invoice", "--aggregate-id", invoice, "--type", "InvoicePaid",
			"--data", `{"n": 12345678901234567890.10}`, "--version", "3", "--correlation-id", "c", "--causation-id", "e").succeeds(t)
		line := r.stdout.waitFor(t, lines(1))
		var event map[string]json.RawMessage
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		for name, want := range map[string]string{
			"specversion": `"1.0"`, "source": `"/outbox/` + db.Name + `"`, "type": `"InvoicePaid"`, "subject": `"` + invoice + `"`,
			"datacontenttype": `"application/json"`, "outboxid": `"1"`, "aggregatetype": `"invoice"`, "eventversion": "3",
			"correlationid": `"c"`, "causationid": `"e"`, "data": `{"n": 12345678901234567890.10}`,
		} {
			if string(event[name]) != want {
				t.Errorf("%s is %s, want %s", name, event[name], want)
			}
		}
		eventually(t, db, 1, deliveredEvents)
		r.stop()
		if code := r.ends(t); code != cli.ExitOK {
			t.Errorf("exit code %d", code)
		}
		if n := strings.Count(r.stdout.String(), "\n"); n != 1 {
			t.Errorf("%d lines", n)
		}
	})
	t.Run("logs JSON lines with exact times to standard error", func(t *testing.T) {
		t.Parallel()
		r := startWorker(t, pgtest.Database(t), "--sink", "stdout", "--source", "urn:example:billing")
		r.stop()
		if code := r.ends(t); code != cli.ExitOK || r.stdout.String() != "" {
			t.Errorf("exit code %d, stdout %q", code, r.stdout)
		}
		last := ""
		for text := range strings.Lines(r.stderr.String()) {
			var line struct {
				Level, Message string
				Time           time.Time
			}
			if err := json.Unmarshal([]byte(text), &line); err != nil || line.Level == "" || line.Time.IsZero() {
				t.Errorf("%v: %s", err, text)
			}
			last = line.Message
		}
		if last != "stopped" {
			t.Errorf("the last line is %q", last)
		}
	})
	t.Run("logs for people where asked, and only what is asked for", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		r := start(t, db, strings.NewReader(""), "run", "--sink", "stdout", "--log-format", "console")
		text := r.stderr.waitFor(t, contains(" INF ready "))
		if strings.Contains(text, "{") || strings.Contains(text, "\x1b") {
			t.Errorf("%s", text)
		}
		quiet := start(t, pgtest.Database(t), strings.NewReader(""), "run", "--sink", "stdout", "--log-level", "error")
		insertFor(t, quiet)
		quiet.stop()
		if code := quiet.ends(t); code != cli.ExitOK || quiet.stderr.String() != "" {
			t.Errorf("exit code %d, stderr %s", code, quiet.stderr)
		}
	})
	t.Run("ends with a failure where the reader has gone, and leaves what was not printed", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 3)
		var stderr strings.Builder
		code := runCommandLine(t.Context(), []string{"run", "--sink", "stdout", "--log-level", "error", "--shutdown-grace", "100ms"},
			withTestGroup("DATABASE_URL="+db.URL), strings.NewReader(""), brokenWriter{}, &stderr)
		want := "outbox: standard output is gone; events that were not printed stay for the next run: write to stdout: broken\n"
		if code != cli.ExitFailure || stderr.String() != want {
			t.Errorf("%d: %s", code, stderr.String())
		}
		if n := query[int](t, db, untouchedEvents); n != 3 {
			t.Errorf("%d events are untouched", n)
		}
	})
}

// insertFor publishes an event, and waits until the worker has printed it.
func insertFor(t *testing.T, r *running) {
	t.Helper()
	insert(t, r.db, 1)
	r.stdout.waitFor(t, lines(1))
}

func TestRunToWebhook(t *testing.T) {
	t.Parallel()

	t.Run("posts a signed CloudEvent", func(t *testing.T) {
		t.Parallel()
		const (
			oldSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
			newSecret = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX"
		)
		verified := make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			for _, secret := range []string{oldSecret, newSecret} {
				verifier, err2 := standardwebhooks.NewWebhook(secret)
				err = errors.Join(err, err2)
				if err2 == nil {
					err = errors.Join(err, verifier.Verify(body, r.Header))
				}
			}
			if err != nil {
				t.Errorf("%v: %s", err, body)
			}
			verified <- r.Header.Get("Content-Type") + " " + r.Header.Get("User-Agent")
		}))
		t.Cleanup(server.Close)
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(newSecret+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		db := pgtest.Database(t)
		r := startWorker(t, db, "--sink", server.URL, "--webhook-secret", oldSecret, "--webhook-secret-file", file)
		insert(t, db, 1)
		select {
		case got := <-verified:
			if !strings.HasPrefix(got, "application/json") || !strings.HasSuffix(got, "outbox/"+release.Version) {
				t.Error(got)
			}
		case <-time.After(testTimeout):
			t.Fatal("nothing was posted")
		}
		eventually(t, db, 1, deliveredEvents)
		r.stop()
		if code := r.ends(t); code != cli.ExitOK {
			t.Errorf("exit code %d", code)
		}
		if text := r.stderr.String(); !strings.Contains(text, `"signed":true`) || strings.Contains(text, "whsec_") {
			t.Errorf("%s", text)
		}
	})
	t.Run("adds a token and headers, which no log shows", func(t *testing.T) {
		t.Parallel()
		headers := make(chan http.Header, 1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			select {
			case headers <- r.Header:
			default: // a retry
			}
			w.WriteHeader(http.StatusUnauthorized)
		}))
		t.Cleanup(server.Close)
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte("sesame1\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		db := pgtest.Database(t)
		r := startWorker(t, db, "--sink", server.URL, "--log-level", "trace", "--webhook-token-file", file,
			"--webhook-header", "X-Api-Key: @"+file, "--webhook-header", "X-Tenant:sesame2")
		insert(t, db, 1)
		eventually(t, db, 1, "SELECT count(*) FROM events.outbox_failures WHERE retry_count = 1")
		got := <-headers
		for name, want := range map[string]string{"Authorization": "Bearer sesame1", "X-Api-Key": "sesame1", "X-Tenant": "sesame2"} {
			if got.Get(name) != want {
				t.Errorf("%s: %q, want %q", name, got.Get(name), want)
			}
		}
		r.stop()
		if code := r.ends(t); code != cli.ExitOK || strings.Contains(r.stderr.String(), "sesame") {
			t.Errorf("exit code %d, %s", code, r.stderr)
		}
	})
	t.Run("posts the whole event where --webhook-format says so", func(t *testing.T) {
		t.Parallel()
		types := make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { types <- r.Header.Get("Content-Type") }))
		t.Cleanup(server.Close)
		db := pgtest.Database(t)
		startWorker(t, db, "--sink", server.URL, "--webhook-format", "structured")
		insert(t, db, 1)
		eventually(t, db, 1, deliveredEvents)
		if got := <-types; !strings.HasPrefix(got, "application/cloudevents+json") {
			t.Error(got)
		}
	})
}

func TestRunToFailingWebhook(t *testing.T) {
	t.Parallel()
	t.Run("a refusal makes a dead letter, a fault a retry", func(t *testing.T) {
		t.Parallel()
		for status, want := range map[int]string{http.StatusBadRequest: "dead", http.StatusGone: "retrying", http.StatusServiceUnavailable: "retrying"} {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
			t.Cleanup(server.Close)
			db := pgtest.Database(t)
			startWorker(t, db, "--sink", server.URL, "--webhook-permanent", "400,404")
			insert(t, db, 1)
			eventually(t, db, want, `SELECT COALESCE(min(CASE WHEN dead THEN 'dead' WHEN next_retry_at > now() THEN 'retrying' END), '')
				FROM events.outbox_failures`)
		}
	})
	t.Run("the error of a receiver that hangs says so", func(t *testing.T) {
		t.Parallel()
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}))
		t.Cleanup(server.Close)
		db := pgtest.Database(t)
		startWorker(t, db, "--sink", server.URL, "--handler-timeout", "100ms")
		insert(t, db, 1)
		eventually(t, db, "timed out after 100ms: no answer: context deadline exceeded", "SELECT COALESCE(min(last_error), '') FROM events.outbox_failures")
	})
	t.Run("--max-attempts 1 makes a dead letter of the first fault", func(t *testing.T) {
		t.Parallel()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) }))
		t.Cleanup(server.Close)
		db := pgtest.Database(t)
		startWorker(t, db, "--sink", server.URL, "--max-attempts", "1")
		insert(t, db, 1)
		eventually(t, db, 1, "SELECT count(*) FROM events.outbox_failures WHERE dead")
	})
	t.Run("--ordering none lets the next event overtake a failed one", func(t *testing.T) {
		t.Parallel()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("ce-outboxid") == "1" {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		t.Cleanup(server.Close)
		for ordering, want := range map[string]int{"none": 1, "per-aggregate": 0} {
			db := pgtest.Database(t)
			execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				SELECT 'invoice', $1::uuid, 'E', '{}' FROM generate_series(1, 2)`, invoice)
			startWorker(t, db, "--sink", server.URL, "--ordering", ordering)
			other := insert(t, db, 1) // once this is delivered, the worker has seen the others
			eventually(t, db, 1, deliveredEvents+" AND id = $1", other[0])
			if ordering == "none" {
				eventually(t, db, 1, deliveredEvents+" AND id = 2")
			}
			eventually(t, db, 1, "SELECT count(*) FROM events.outbox_failures WHERE id = 1 AND retry_count = 1")
			got := query[int](t, db, deliveredEvents+" AND id < 3")
			if got != want {
				t.Errorf("%s: %d events of the aggregate are delivered, want %d", ordering, got, want)
			}
		}
	})
}

func TestRunToDiscard(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 500)
	r := startWorker(t, db, "--sink", "discard", "--listen-url", db.URL)
	eventually(t, db, 500, deliveredEvents)
	r.stop()
	if code := r.ends(t); code != cli.ExitOK || r.stdout.String() != "" {
		t.Errorf("exit code %d, stdout %q", code, r.stdout)
	}
}

// An interruption before the worker is ready is a clean stop too.
func TestRunInterruptedWhileConnecting(t *testing.T) {
	t.Parallel()
	r := start(t, pgtest.Database(t), strings.NewReader(""), "run", "--sink", "discard")
	r.stop()
	if code := r.ends(t); code != cli.ExitOK {
		t.Errorf("exit code %d: %s", code, r.stderr)
	}
}
