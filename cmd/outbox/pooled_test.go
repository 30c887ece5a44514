//go:build unix

package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

var pooledInFull = flag.Bool("pooled.full", false, "give TestPooledReplicas 20,000 events, wait for the server to end frozen owners, and check the p99")

// pooledOwner is the tail of a query that selects the transaction holding the ownership lock.
const pooledOwner = ` FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE '%+pooled'`

// numberedEvents publishes numbered events, and is the webhook receiver that verifies them.
type numberedEvents struct {
	t    *testing.T
	db   *pgtest.DB
	sent int

	mu      sync.Mutex
	seen    map[int]bool
	repeats int
	waits   []time.Duration
}

const numberedAggregates = 20

func (r *numberedEvents) publish(events int, pause time.Duration) {
	for range events {
		execSQL(r.t, r.db, "SELECT events.publish('order', $1::int, 'Placed', jsonb_build_object('n', $2::int, 'at', clock_timestamp()))", r.sent%numberedAggregates, r.sent)
		r.sent++
		time.Sleep(rand.N(2*pause + 1))
	}
}

func (r *numberedEvents) ServeHTTP(_ http.ResponseWriter, request *http.Request) {
	var e struct {
		N  int
		At time.Time
	}
	if json.NewDecoder(request.Body).Decode(&e) != nil {
		return // its sender was killed
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch n := e.N; {
	case r.seen[n]:
		r.repeats++
	case n >= numberedAggregates && !r.seen[n-numberedAggregates]:
		r.t.Errorf("event %d has overtaken %d", n, n-numberedAggregates)
	}
	r.seen[e.N] = true
	r.waits = append(r.waits, time.Since(e.At))
}

// arrived waits for all events, and returns the p99 of their waits since its last call.
func (r *numberedEvents) arrived(phase string) time.Duration {
	eventually(r.t, r.db, 0, undeliveredEvents)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.seen) != r.sent {
		r.t.Fatalf("%s: %d of %d events have arrived", phase, len(r.seen), r.sent)
	}
	slices.Sort(r.waits)
	p99 := r.waits[len(r.waits)*99/100]
	r.t.Logf("%s: p50 %s, p99 %s; %d events and %d repeats so far", phase, r.waits[len(r.waits)/2], p99, r.sent, r.repeats)
	r.waits = nil
	return p99
}

type pooledReplica struct {
	*exec.Cmd
	log *output
}

func startReplica(t *testing.T, address string, args []string, role string) pooledReplica {
	t.Helper()
	short := process(t, []string{"DATABASE_URL=" + address})
	// Copy the command without its timeout.
	r := pooledReplica{exec.CommandContext(t.Context(), short.Path, args...), newOutput()}
	r.Env = short.Env
	r.Stderr = r.log
	if err := r.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = r.Wait()
		if t.Failed() {
			t.Log(r.log)
		}
	})
	r.log.waitFor(t, contains(`"ready"`))
	r.log.waitFor(t, contains(`"`+role+`"`))
	return r
}

func (r pooledReplica) signal(t *testing.T, s os.Signal) {
	t.Helper()
	if err := r.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// Two replicas behind PgBouncer are killed and frozen in turn, while events come.
func TestPooledReplicas(t *testing.T) {
	tier.In(t, tier.Default, tier.Failover)
	t.Parallel()
	db := pgtest.Database(t)
	pooler := db.At(db.PgBouncer(t, "pool_mode = transaction", "default_pool_size = 3").URL)
	events := &numberedEvents{t: t, db: db, seen: map[int]bool{}}
	receiver := httptest.NewServer(events)
	t.Cleanup(receiver.Close)
	args := []string{"run", "--pooled", "--sink", receiver.URL + "/hook"}
	outboxOn(t, pooler, append(args, "--dry-run")...).succeeds(t)
	owner := startReplica(t, pooler.URL, args, "owner")
	standby := startReplica(t, pooler.URL, args, "standby")

	portion := 40
	rounds := 1
	if *pooledInFull {
		portion = 2000
		rounds = 2
		for n, pause := range map[int]time.Duration{100: 400 * time.Millisecond, 1900: 5 * time.Millisecond} {
			events.publish(n, pause)
			if p99 := events.arrived(fmt.Sprint("an event every ", pause)); p99 >= 400*time.Millisecond {
				t.Errorf("p99 is %s", p99)
			}
		}
	}
	events.publish(portion, 0)
	events.arrived("a burst")
	checkNothingIsHeldUp(t, db)
	if o := outboxOn(t, pooler, "status"); !strings.Contains(o.stdout, "pooled") {
		t.Errorf("status shows no pooled owner: %+v", o)
	}
	if wrong := doctorFindings(t, outboxOn(t, pooler, "doctor", "-o", "json")); len(wrong) > 0 {
		t.Errorf("the doctor finds %+v", wrong)
	}

	for range rounds {
		events.publish(portion, 0)
		owner.signal(t, syscall.SIGKILL)
		events.publish(portion, 0)
		events.arrived("killed")
		owner = standby
		standby = startReplica(t, pooler.URL, args, "standby")

		events.publish(portion, 0)
		owner.signal(t, syscall.SIGSTOP)
		if !*pooledInFull { // as the server does after 8 s
			db.Exec(t, "SELECT pg_terminate_backend(pid)"+pooledOwner)
		}
		events.publish(portion, 0)
		events.arrived("frozen")
		owner.signal(t, syscall.SIGCONT)
		owner.log.waitFor(t, func(log string) bool { return strings.LastIndex(log, `"standby"`) > strings.LastIndex(log, `"owner"`) })
		owner, standby = standby, owner
	}
}

// checkNothingIsHeldUp migrates and vacuums beside an owner, whose session must survive that.
func checkNothingIsHeldUp(t *testing.T, db *pgtest.DB) {
	t.Helper()
	pid := query[int32](t, db, "SELECT pid"+pooledOwner)
	eventually(t, db, true, "SELECT backend_xmin IS NULL AND backend_xid IS NULL"+pooledOwner)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for _, sql := range []string{
		"ALTER TABLE events.outbox ADD COLUMN note text", "CREATE INDEX CONCURRENTLY ON events.outbox (note)",
		"VACUUM FULL events.outbox, events.outbox_subscriber, events.outbox_group",
	} {
		if _, err := db.Pool.Exec(ctx, sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
	eventually(t, db, true, "SELECT pid = $1"+pooledOwner, pid)
	open, err := eventsdb.New(db.Pool).OpenTransactions(ctx, eventsdb.OpenTransactionsParams{})
	if err != nil || strings.Contains(fmt.Sprint(open), "+pooled") {
		t.Errorf("the doctor would report %v, %v", open, err)
	}
}

func TestPooledRefusesAPoolOfOne(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "run", "--pooled", "--sink", "discard", "--listen-url", db.URL).fails(t, cli.ExitUsage, "--pooled", "--listen-url")
	var runs []*running // side by side, since each waits for seconds
	for _, more := range []string{"--dry-run", "--log-level=error"} {
		pooler := db.At(db.PgBouncer(t, "pool_mode = transaction", "default_pool_size = 1").URL)
		runs = append(runs, start(t, pooler, nil, "run", "--pooled", "--sink", "discard", "--group", fmt.Sprint("g", len(runs)), more))
	}
	for _, r := range runs {
		if code := r.ends(t); code != cli.ExitFailure || !strings.Contains(r.stderr.String(), "enlarge the pooler's pool") {
			t.Errorf("exit code %d: %s", code, r.stderr)
		}
	}
}

func TestDoctorBeforeAPooledWorkerRuns(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pooler := db.At(db.Pooled(t))
	for flag, want := range map[string]bool{"--pooled=false": true, "--pooled": false} {
		if o := outboxOn(t, pooler, "doctor", flag); strings.Contains(o.stdout, "is a pooler") != want || o.stdout == "" {
			t.Errorf("%s: %+v", flag, o)
		}
	}
}
