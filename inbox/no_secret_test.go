package inbox_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func unsignedRequest(contentType, body string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
	r.Header = http.Header{"Content-Type": {contentType}, "Ce-Id": {"1"}, "Ce-Source": {"/shop"}, "Ce-Type": {"Paid"}}
	return r
}

func TestInboxWithoutSecretRefuses(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const event = `{"specversion": "1.0", "id": "1", "source": "/shop", "type": "Paid"}`
	for _, none := range [][]string{nil, {}} {
		var log bytes.Buffer
		in := newInbox(t, inbox.Config{DB: db.Pool, Secrets: none, SecretFiles: none, MaxBytes: 1000, Log: zerolog.New(&log)})
		for name, r := range map[string]*http.Request{
			"binary":     unsignedRequest("application/json", "1"),
			"structured": unsignedRequest("application/cloudevents+json", event),
			"batch":      unsignedRequest("application/cloudevents-batch+json", "["+event+"]"),
			"invalid":    unsignedRequest("application/cloudevents+json", "{"),
			"too large":  unsignedRequest("application/json", strings.Repeat("1", 2000)),
			"signed":     request(t, map[string]string{"Content-Type": "application/cloudevents+json"}, event),
		} {
			got := answer(in, r)
			if got.Code != http.StatusServiceUnavailable || !strings.Contains(got.Body.String(), "has no secret") {
				t.Errorf("%s: %d %s, want 503 with the cause", name, got.Code, got.Body)
			}
		}
		if strings.Count(log.String(), "CallersAuthenticated") != 1 {
			t.Errorf("want the cause once in the log:\n%s", &log)
		}
	}
	if stored := events(t, db); len(stored) > 0 {
		t.Errorf("stored %+v, want nothing", stored)
	}
}

// The declaration neither turns a secret off, nor hides one that is missing by mistake.
func TestCallersAuthenticatedKeepsSecrets(t *testing.T) {
	t.Parallel()
	in := newInbox(t, inbox.Config{DB: &pgxpool.Pool{}, Secrets: []string{secret}, CallersAuthenticated: true, Log: zerolog.Nop()})
	if got := answer(in, unsignedRequest("application/json", "1")); got.Code != http.StatusUnauthorized {
		t.Errorf("an unsigned request got %d, want 401", got.Code)
	}
	for _, blank := range []string{"", " \r\n\t", "\u00a0", "\ufeff\n"} {
		file := filepath.Join(t.TempDir(), "secret")
		expect.NoError(t, os.WriteFile(file, []byte(blank), 0o600))
		for _, cfg := range []inbox.Config{{Secrets: []string{blank}}, {SecretFiles: []string{file}}} {
			cfg.DB = &pgxpool.Pool{}
			cfg.CallersAuthenticated = true
			if _, err := inbox.New(cfg); err == nil {
				t.Errorf("accepted %q in %+v", blank, cfg)
			}
		}
	}
}

// The sender has one attempt for each event, and must not use it.
func TestSenderWaitsForTheSecret(t *testing.T) {
	t.Parallel()
	from := pgtest.Database(t)
	to := pgtest.Database(t)
	without := newInbox(t, inbox.Config{DB: to.Pool, Log: zerolog.Nop()})
	with := newInbox(t, inbox.Config{DB: to.Pool, Secrets: []string{secret}})
	var requests atomic.Int64
	address := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		in := with
		if requests.Add(1) <= 2 {
			in = without
		}
		in.ServeHTTP(w, r)
	}))
	from.Exec(t, "SELECT events.publish('order', 1, 'OrderPlaced', to_jsonb(repeat('x', 500000)))")
	startWorker(t, outbox.Config{DatabaseURL: from.URL, MaxAttempts: 1}, sendTo(t, address, false))
	pgtest.Eventually(t, func() error {
		return to.Pool.QueryRow(t.Context(), "SELECT FROM events.outbox").Scan()
	})
}
