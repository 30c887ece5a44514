package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestSeveralSinks(t *testing.T) {
	t.Parallel()
	t.Run("each makes its own progress", func(t *testing.T) {
		t.Parallel()
		var received atomic.Int64
		healthy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { received.Add(1) }))
		t.Cleanup(healthy.Close)
		away := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
		t.Cleanup(away.Close)
		db := pgtest.Database(t)
		startWorker(t, db, "--sink", "receipts="+healthy.URL+"?a=b", "--sink", "analytics="+away.URL)
		const events = 20
		insert(t, db, events)
		eventually(t, db, events, "SELECT count(*) FROM events.outbox e, events.outbox_bit('app/receipts', e.id)")
		if n := received.Load(); n != events {
			t.Errorf("the healthy one received %d events", n)
		}
		eventually(t, db, "app/analytics", "SELECT string_agg(DISTINCT subscriber, ',') FROM events.outbox_failures")
		if n := query[int](t, db, published); n != 0 {
			t.Errorf("%d events have published_at, although analytics has accepted none", n)
		}
	})
	t.Run("what cannot be told apart is refused", func(t *testing.T) {
		t.Parallel()
		for want, sinks := range map[string][]string{
			"two sinks are called webhook":     {"https://a/", "https://b/"},
			"two sinks are called receipts":    {"receipts=https://a/", "receipts=https://b/"},
			"there is only one standard outpu": {"a=stdout", "b=stdout"},
			`unknown sink "nowhere"`:           {"a=stdout", "c=nowhere"},
		} {
			args := []string{"run", "--database-url", "postgres://h/d"}
			for _, s := range sinks {
				args = append(args, "--sink", s)
			}
			execute(t, "", nil, args...).fails(t, cli.ExitUsage, want)
		}
		environ := []string{"OUTBOX_SINK=receipts=https://a/ receipts=stdout", "DATABASE_URL=postgres://h/d"}
		execute(t, "", environ, "run").fails(t, cli.ExitUsage, "OUTBOX_SINK: two sinks are called receipts")
	})
}

// flakyReceiver is a webhook receiver that can be made to fail. It records the events that it
// accepts.
type flakyReceiver struct {
	*httptest.Server
	broken atomic.Bool

	mu    sync.Mutex
	first map[int][]int // numbers of events, each once, by aggregate
	all   int
	again int
}

func newFlakyReceiver(t *testing.T) *flakyReceiver {
	t.Helper()
	m := &flakyReceiver{first: make(map[int][]int)}
	m.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var data struct{ N, Of int }
		if err := json.NewDecoder(r.Body).Decode(&data); err != nil || m.broken.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if slices.Contains(m.first[data.Of], data.N) {
			m.again++
			return
		}
		m.first[data.Of] = append(m.first[data.Of], data.N)
		m.all++
	}))
	t.Cleanup(m.Close)
	return m
}

// waitFor waits for a number of events, which must come in order per aggregate.
func (m *flakyReceiver) waitFor(t *testing.T, n int) (again int) {
	t.Helper()
	deadline := time.Now().Add(testTimeout)
	for {
		m.mu.Lock()
		all := m.all
		again := m.again
		for aggregate, numbers := range m.first {
			if !slices.IsSorted(numbers) {
				t.Errorf("the events of %d came as %v", aggregate, numbers)
			}
		}
		m.mu.Unlock()
		switch {
		case t.Failed():
			t.FailNow()
		case all >= n:
			return again
		case time.Now().After(deadline):
			t.Fatalf("%d of %d events came", all, n)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// One receiver fails, and the worker is killed. The healthy receiver gets every event, with
// duplicates only of those in flight. The other receiver gets every event once it recovers.
//
// The test is not parallel. Its load saturates this process's scheduler, which slows the in-process
// proxies of other tests until their connections time out.
func TestSinksWhenKilled(t *testing.T) {
	db := pgtest.Database(t)
	receipts := newFlakyReceiver(t)
	analytics := newFlakyReceiver(t)
	analytics.broken.Store(true)
	const events = 4000
	publish := func(from int) {
		t.Helper()
		execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'invoice', md5((i % 20)::text)::uuid, 'InvoicePaid', jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i, 'of', i % 20))
			FROM generate_series($1::int, $1::int + $2::int - 1) i`, from, events)
	}
	args := []string{"run", "--sink", "receipts=" + receipts.URL, "--sink", "analytics=" + analytics.URL}
	killed := process(t, []string{"DATABASE_URL=" + db.URL}, args...)
	begin(t, killed)
	publish(0)
	receipts.waitFor(t, events*3/4)
	if err := killed.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = killed.Wait()
	startWorker(t, db, args[1:]...)
	publish(events)
	again := receipts.waitFor(t, 2*events)
	t.Logf("the healthy one got %d events twice", again)
	if again >= events*3/4 {
		t.Error("it got everything twice")
	}
	analytics.broken.Store(false)
	// Without a retry, the events would wait for a minute.
	outboxOn(t, db, "events", "retry", "--subscriber", "app/analytics", "--yes")
	analytics.waitFor(t, 2*events)
	eventually(t, db, 0, "SELECT count(*)::int FROM events.outbox_owed")
}

func TestSinkTypes(t *testing.T) {
	t.Parallel()
	some := newFlakyReceiver(t)
	all := newFlakyReceiver(t)
	db := pgtest.Database(t)
	startWorker(t, db, "--sink", "some="+some.URL, "--sink", "all="+all.URL, "--sink-types", "some=InvoicePaid")
	execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'invoice', md5((i % 20)::text)::uuid, CASE WHEN i < 10 THEN 'InvoicePaid' ELSE 'InvoiceVoided' END, jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i, 'of', i % 20))
		FROM generate_series(0, 39) i`)
	all.waitFor(t, 40)
	some.waitFor(t, 10)
	eventually(t, db, 40, deliveredEvents)
	some.waitFor(t, 10)
	execute(t, "", nil, "run", "--database-url", "postgres://h/d", "--sink", "stdout", "--sink-types", "none=A").fails(t, cli.ExitUsage, `there is no sink "none"`)
	execute(t, "", nil, "run", "--database-url", "postgres://h/d", "--sink", "stdout", "--sink-types", "A").fails(t, cli.ExitUsage, `is not the name of a sink and its types`)
}

// An event that no sink subscribes to must not count as delivered, or a misspelt type would go
// unnoticed.
func TestTypesThatNoSinkWants(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	some := newFlakyReceiver(t)
	startWorker(t, db, "--sink", "some="+some.URL, "--sink-types", "some=InvoicePayed")
	execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('invoice', gen_random_uuid(), 'InvoicePaid', '{}')`)
	eventually(t, db, 1, "SELECT count(*)::int FROM events.outbox_failures WHERE subscriber = '' AND last_error LIKE 'no subscriber for event type%'")
}

func TestDryRun(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const away = "redis://127.0.0.1:1/0"
	o := outboxOn(t, db, "run", "--sink", "stdout", "--sink", "events="+away, "--dry-run")
	if o.code != cli.ExitFailure || !strings.Contains(o.stderr, "outbox: events: connect to "+away) {
		t.Errorf("exit code %d, %q", o.code, o.stderr)
	}
	for _, want := range []string{" to stdout (ready)\n", " to events=" + away + " (not ready)\n"} {
		if !strings.Contains(o.stdout, want) {
			t.Errorf("%q lacks %q", o.stdout, want)
		}
	}
}

// Replicas are stopped and killed in turn under load. Every event arrives in order, with duplicates
// only of those that a killed replica had in flight.
//
// The test is not parallel, for the same reason as [TestSinksWhenKilled].
func TestReplicasWhenKilled(t *testing.T) {
	db := pgtest.Database(t)
	receipts := newFlakyReceiver(t)
	type replica struct {
		*exec.Cmd
		log *output
	}
	start := func() replica {
		cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", "receipts="+receipts.URL, "--log-format", "json")
		log := begin(t, cmd)
		log.waitFor(t, contains(`"message":"ready"`))
		return replica{cmd, log}
	}
	replicas := []replica{start(), start(), start()}
	ctx, stop := context.WithCancel(t.Context())
	published := make(chan int, 1)
	go func() {
		n := 0
		for ; ctx.Err() == nil; n += 20 {
			_, err := db.Pool.Exec(context.Background(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				SELECT 'invoice', md5((i % 20)::text)::uuid, 'InvoicePaid', jsonb_build_object('version', 1, 'data', jsonb_build_object('n', i, 'of', i % 20))
				FROM generate_series($1::int, $1::int + 19) i`, n)
			if err != nil {
				t.Error(err)
				break
			}
			time.Sleep(5 * time.Millisecond)
		}
		published <- n
	}()
	for round := range 6 {
		r := replicas[round]
		if round%2 == 0 {
			stopped(t, r.Cmd, r.log)
		} else if err := r.Process.Kill(); err != nil {
			t.Error(err)
		} else {
			_ = r.Wait()
		}
		replicas = append(replicas, start())
	}
	stop()
	all := <-published
	again := receipts.waitFor(t, all)
	eventually(t, db, 0, undeliveredEvents)
	t.Logf("%d of %d events came twice", again, all)
	if again > all/4 {
		t.Error("a worker repeats what others had done")
	}
	for _, r := range replicas[6:] {
		stopped(t, r.Cmd, r.log)
	}
}

func TestDryRunKnowsOtherGroups(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "audit", "create").succeeds(t)
	startWorker(t, db, "--sink", "discard", "--group", "books", "--audit")
	eventually(t, db, 1, "SELECT count(*) FROM events.outbox_group WHERE stamps")
	outboxOn(t, db, "run", "--sink", "discard", "--audit", "--dry-run").fails(t, cli.ExitFailure, "group books audits events")
}
