package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

var (
	restarts = flag.Int("restarts", 4, "rolling restarts that TestRollingRestarts makes")
	slowest  = flag.Duration("slowest", 300*time.Millisecond, "the longest that its receiver takes; the shortest is 100 ms")
)

// TestRollingRestarts replaces two replicas repeatedly, as a deployment does, while events are
// published and handled. Each replica stops gracefully, so no event may be delivered twice.
func TestRollingRestarts(t *testing.T) {
	tier.In(t, tier.Default, tier.Stress)
	t.Parallel()
	for name, locked := range map[string]bool{"fetches are fast": false, "fetches wait for a lock": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			received := &receiver{order: make(map[string][]int64)}
			server := httptest.NewServer(received)
			t.Cleanup(server.Close)

			load, stopLoad := context.WithCancel(t.Context())
			var others sync.WaitGroup
			others.Go(func() { publishSlowly(load, t, db) })
			if locked {
				others.Go(func() { lockNowAndThen(load, t, db) })
			}
			replica := func() *exec.Cmd {
				cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "run", "--sink", server.URL)
				begin(t, cmd).waitFor(t, contains(`"ready"`))
				return cmd
			}
			older := replica()
			newer := replica()
			for range *restarts {
				before := received.count()
				pgtest.Eventually(t, func() error { return received.atLeast(before + 20) })
				send(t, older, syscall.SIGTERM)
				if code := exitCode(t, older); code != 0 {
					t.Errorf("exit code %d after SIGTERM, want 0: a replica stops gracefully under load", code)
				}
				older = newer
				newer = replica()
			}
			stopLoad()
			others.Wait()
			eventually(t, db, int64(0), undeliveredEvents)
			for _, cmd := range []*exec.Cmd{older, newer} {
				send(t, cmd, syscall.SIGTERM)
				exitCode(t, cmd)
			}
			received.check(t, db)
		})
	}
}

// publishSlowly commits some thirty events a second, of a hundred aggregates.
func publishSlowly(ctx context.Context, t *testing.T, db *pgtest.DB) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		_, err := db.Pool.Exec(context.WithoutCancel(ctx), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'invoice', ('00000000-0000-0000-0000-0000000000' || to_char((random() * 99)::int, 'FM00'))::uuid, 'InvoicePaid', '{"version": 1, "data": {}}'
			FROM generate_series(1, 3)`)
		if err != nil {
			t.Errorf("publish: %v", err)
			return
		}
	}
}

// lockNowAndThen locks the table for a moment, again and again.
func lockNowAndThen(ctx context.Context, t *testing.T, db *pgtest.DB) {
	for ctx.Err() == nil {
		_, err := db.Pool.Exec(context.WithoutCancel(ctx), "LOCK TABLE events.outbox; SELECT pg_sleep(0.2)")
		if err != nil {
			t.Errorf("lock the table: %v", err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// receiver is a slow receiver of webhooks.
type receiver struct {
	mu    sync.Mutex
	order map[string][]int64 // by aggregate
	calls int
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	id, err := strconv.ParseInt(request.Header.Get("ce-outboxid"), 10, 64)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	aggregate := request.Header.Get("ce-subject")
	r.mu.Lock()
	r.order[aggregate] = append(r.order[aggregate], id)
	r.calls++
	r.mu.Unlock()
	// The handler's work.
	time.Sleep(100*time.Millisecond + rand.N(max(*slowest-100*time.Millisecond, 1)))
	w.WriteHeader(http.StatusNoContent)
}

func (r *receiver) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.calls
}

func (r *receiver) atLeast(n int) error {
	if got := r.count(); got < n {
		return fmt.Errorf("%d events received, want %d", got, n)
	}
	return nil
}

// check fails unless every event came once, and those of each aggregate in order.
func (r *receiver) check(t *testing.T, db *pgtest.DB) {
	t.Helper()
	published := query[int](t, db, "SELECT count(*)::int FROM events.outbox")
	if r.calls != published {
		t.Errorf("got %d requests, want %d: a graceful restart neither repeats nor loses an event", r.calls, published)
	}
	for aggregate, ids := range r.order {
		if !slices.IsSorted(ids) {
			t.Errorf("the events of %s came as %v, want them in id order across restarts", aggregate, ids)
		}
	}
	t.Logf("%d events, %d requests, %d restarts", published, r.calls, *restarts)
}
