package inbox_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/signature"
)

const otherSecret = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD"

// signed returns a function that replays one signed request, with the given headers overridden.
func signed(t *testing.T, secrets, id string, age time.Duration, body string) func(headers ...string) *http.Request {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	r.Header = http.Header{"Ce-Id": {id}, "Ce-Source": {"/shop"}, "Ce-Type": {"Paid"}}
	keys, err := signature.Parse([]string{secrets})
	if err == nil {
		err = keys.Sign(r.Header, id, time.Now().Add(-age), []byte(body))
	}
	if err != nil {
		t.Fatal(err)
	}
	return func(headers ...string) *http.Request {
		again := r.Clone(t.Context())
		again.Body = io.NopCloser(strings.NewReader(body))
		for _, h := range headers {
			name, value, _ := strings.Cut(h, ": ")
			again.Header.Set(name, value)
		}
		return again
	}
}

func TestSignedRequestIsStoredOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db.Pool, "ALTER TABLE events.outbox ADD CONSTRAINT early CHECK (event_type <> 'Late')")
	const (
		structured = "Content-Type: application/cloudevents+json"
		batch      = "Content-Type: application/cloudevents-batch+json"
	)
	plain := signed(t, secret, "1", 0, "{}")
	both := signed(t, secret+" "+otherSecret, "both", 0, `"ü"`)
	whole := signed(t, secret, "whole", 0, `{"id": "a", "source": "/s", "type": "T"}`)
	list := signed(t, secret, "list", 0, `[{"id": "b", "source": "/s", "type": "T"}, {"id": "c", "source": "/s", "type": "Late"}]`)
	check := func(name string, r *http.Request, status, stored int) {
		t.Helper()
		before := len(events(t, db))
		// Each request goes to a new inbox, as if to another replica.
		got := answer(newInbox(t, inbox.Config{DB: db.Pool, Secrets: []string{secret, secret, otherSecret}}), r)
		if n := len(events(t, db)) - before; got.Code != status || n != stored {
			t.Errorf("%s: %d %s and %d events, want %d and %d", name, got.Code, got.Body, n, status, stored)
		}
	}
	check("refused", plain("Ce-Time: yesterday"), 422, 0)
	check("not taken now", plain("Ce-Type: Late"), 503, 0)
	check("the first", plain(), 204, 1)
	check("another id", plain("Ce-Id: 2"), 204, 0)
	check("another source", plain("Ce-Source: /other"), 204, 0)
	check("signed at another time", signed(t, secret, "1", time.Minute, "{}")("Ce-Id: 3"), 204, 0)
	check("the event whose id a repeat has named", signed(t, secret, "2", 0, "{}")(), 204, 1)
	check("another sender that counts from 1", signed(t, otherSecret, "1", 0, "{}")("Ce-Source: /bank"), 204, 1)
	check("another body", signed(t, secret, "1", 0, "[]")("Ce-Id: 4"), 204, 1)
	check("a known event in a new request", signed(t, secret, "new", 0, "{}")("Ce-Id: 1"), 204, 0)
	check("that request with another id", signed(t, secret, "new", 0, "{}")(), 204, 0)
	check("two signatures", both(), 204, 1)
	for one := range strings.FieldsSeq(both().Header.Get("Webhook-Signature")) {
		check("one of them", both("Ce-Id: "+one, "Webhook-Signature: "+one), 204, 0)
	}
	check("structured", whole(structured), 204, 1)
	check("the same in the binary mode", whole(), 204, 0)
	check("half of a batch", list(batch), 503, 1)
	check("the batch in the binary mode", list(), 204, 0)
	exec(t, db.Pool, "ALTER TABLE events.outbox DROP CONSTRAINT early")
	check("the rest of the batch", list(batch), 204, 1)
}

// Concurrent requests share statements. A replayed request with a forged id must not suppress the
// genuine event with that id.
func TestSignedRequestsAtOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	cfg := inbox.Config{DB: db.Pool, Secrets: []string{secret}}
	replicas := []*inbox.Inbox{newInbox(t, cfg), newInbox(t, cfg)}
	var senders sync.WaitGroup
	post := func(replica int, r *http.Request) {
		senders.Go(func() {
			if got := answer(replicas[replica], r); got.Code != 204 {
				t.Errorf("%d %s", got.Code, got.Body)
			}
		})
	}
	const each = 30
	var known []func(...string) *http.Request
	for n := range each {
		known = append(known, signed(t, secret, fmt.Sprint("old", n), 0, fmt.Sprint(n)))
		for again := range 4 {
			post(again%2, known[n](fmt.Sprint("Ce-Source: /", again)))
		}
	}
	senders.Wait()
	for n := range each {
		post(0, known[n](fmt.Sprint("Ce-Id: new", n)))
		post(0, signed(t, secret, fmt.Sprint("new", n), 0, fmt.Sprint(each+n))())
	}
	senders.Wait()
	different := value[int](t, db.Pool, "SELECT count(DISTINCT payload -> 'data') FROM events.outbox")
	if all := len(events(t, db)); all != 2*each || different != all {
		t.Errorf("%d events with %d bodies, want %d", all, different, 2*each)
	}
}

func TestSecretFilesAreFollowed(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "secret")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg := inbox.Config{DB: pgtest.Database(t).Pool, SecretFiles: []string{file}}
	write(" \n")
	if _, err := inbox.New(cfg); err == nil {
		t.Error("a file without a secret was accepted")
	}
	write(secret)
	in := newInbox(t, cfg)
	for _, step := range []struct{ file, valid, invalid string }{
		{secret, secret, otherSecret},
		{"\ufeff" + otherSecret + "\r\n", otherSecret, secret},
		{"", otherSecret, ""},
		{"nonsense", otherSecret, secret},
	} {
		write(step.file)
		for key, want := range map[string]int{step.valid: 204, step.invalid: 401} {
			if got := answer(in, signed(t, key, "1", 0, "{}")()).Code; got != want {
				t.Errorf("file %q, signed with %q: %d, want %d", step.file, key, got, want)
			}
		}
	}
}
