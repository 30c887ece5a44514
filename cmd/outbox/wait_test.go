package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// statusReceiver is a receiver that answers requests with a status that a test can change.
type statusReceiver struct {
	*httptest.Server
	status atomic.Int64
	got    atomic.Int64
}

func newAnswering(t *testing.T, status int) *statusReceiver {
	t.Helper()
	r := &statusReceiver{}
	r.status.Store(int64(status))
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		r.got.Add(1)
		w.WriteHeader(int(r.status.Load()))
		fmt.Fprint(w, "amount must be positive")
	}))
	t.Cleanup(r.Close)
	return r
}

func TestWaitForTheOutcome(t *testing.T) {
	t.Parallel()
	inBothGroups(t, testWaitForTheOutcome)
}

func testWaitForTheOutcome(t *testing.T, g workerGroup) {
	db := pgtest.Database(t)
	makeDeadLetters(t, db, "boom", insert(t, db, 2)...)
	g.adoptFailures(t, db, "webhook")
	retry := func(args ...string) outcome {
		return outboxOn(t, db, append([]string{"events", "retry", "--all", "--yes", "--wait"}, args...)...)
	}
	const noWorker = "retrying 2 events\nno worker is connected: they wait for one\n"
	if o := retry("--timeout", "1ms"); o.code != cli.ExitWaitTimeout || o.stdout != noWorker+"0 of 2 delivered, 2 still waiting\n" || o.stderr != "outbox: still waiting for 2 events after 1ms\n" {
		t.Errorf("%+v", o)
	}

	r := newAnswering(t, http.StatusUnprocessableEntity)
	startWorker(t, db, g.flag(), "--sink", r.URL)
	eventually(t, db, 2, "SELECT count(*) FROM events.outbox_failures WHERE dead")
	reason := g.subscriber("webhook") + ": 422 amount must be positive"
	o := retry()
	if o.code != cli.ExitFailure || !strings.Contains(o.stdout, "\n0 of 2 delivered, 2 failed again\n  1 InvoicePaid: "+reason+"\n") || o.stderr != "outbox: 2 events failed again\n" {
		t.Errorf("%+v", o)
	}
	r.status.Store(http.StatusOK)
	if o := retry().succeeds(t); !strings.HasSuffix(o.stdout, "\n2 of 2 delivered\n") {
		t.Errorf("%s", o.stdout)
	}
	if got := query[string](t, db, "SELECT string_agg(DISTINCT verb || ': ' || about, ';') FROM events.outbox_action WHERE operator LIKE '%@%'"); got != "retry: failed events" {
		t.Errorf("the database remembers %q", got)
	}
}

func TestResend(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := newAnswering(t, http.StatusOK)
	startWorker(t, db, "--sink", "receipts="+r.URL, "--sink", "analytics=discard")
	ids := insert(t, db, 2)
	eventually(t, db, 2, deliveredEvents)
	first := fmt.Sprint(ids[0])
	if o := outboxOn(t, db, "events", "resend", "--type", "InvoicePaid", "--dry-run").succeeds(t); o.stdout != "would resend 2 published events\n" {
		t.Errorf("%s", o.stdout)
	}
	if o := outboxOn(t, db, "events", "resend", first, "--subscriber", "app/receipts", "--yes", "--wait").succeeds(t); o.stdout != "sending 1 event again\n1 of 1 delivered\n" {
		t.Errorf("%s", o.stdout)
	}
	if n := r.got.Load(); n != 3 {
		t.Errorf("the receiver got %d events, want 3", n)
	}
	outboxOn(t, db, "events", "resend", first, "--subscriber", "none", "--yes").fails(t, cli.ExitFailure, `there is no subscriber "none"; the known ones are app/analytics, app/receipts: nothing was changed`)
	outboxOn(t, db, "events", "resend", "4711", "--yes").fails(t, cli.ExitFailure, "event 4711 does not exist: nothing was changed")
	outboxOn(t, db, "events", "resend", "--yes").fails(t, cli.ExitUsage, "no events selected")
}

func TestPass(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 3)
	execSQL(t, db, "UPDATE events.outbox SET aggregate_id = $1", uuid.UUID{1})
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 1, last_error = 'boom', next_retry_at = now() + interval '1 h' WHERE id = $1", ids[0])
	workerGroup(testGroup).adoptFailures(t, db, "discard")
	startWorker(t, db, "--sink", "discard")
	if text := outboxOn(t, db, "events", "show", fmt.Sprint(ids[1])).succeeds(t).stdout; !strings.Contains(text, "held") {
		t.Errorf("%s", text)
	}
	if text := outboxOn(t, db, "events", "list", "--state", "held").succeeds(t).stdout; strings.Count(text, fmt.Sprintf("  waits for event %d\n", ids[0])) != 2 {
		t.Errorf("%s", text)
	}
	outboxOn(t, db, "events", "pass", fmt.Sprint(ids[1]), "--state", "retrying", "--yes").fails(t, cli.ExitFailure, "is held, not retrying: nothing was changed")
	const want = "gave up 1 event; later events of the same aggregates can follow once running handler calls return (restart the worker if one hangs)\n"
	if o := outboxOn(t, db, "events", "pass", fmt.Sprint(ids[0]), "--yes").succeeds(t); o.stdout != want {
		t.Errorf("%s", o.stdout)
	}
	eventually(t, db, 2, deliveredEvents)
}
