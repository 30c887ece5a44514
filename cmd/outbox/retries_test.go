package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
)

// failingHook returns a value of --sink for a receiver that responds with 500.
func failingHook(t *testing.T) (sink string, calls *atomic.Int64) {
	t.Helper()
	calls = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusInternalServerError)
	}))
	t.Cleanup(server.Close)
	return "hook=" + server.URL, calls
}

// A retrying event always gets its next attempt, and a dead letter never does. Each limit of a
// history is one deploy, which finds the event due.
func TestChangedLimitStrandsAndRevivesNothing(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, limits := range map[string][]int{
		"raised after death":  {1, 500},
		"lowered below used":  {10, 10, 1, 20},
		"raised, rolled back": {2, 500, 2, 500},
		"past ten and back":   {20, 20, 20, 20, 20, 20, 20, 20, 20, 11, 12, 10, 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			insert(t, db, 1)
			hook, calls := failingHook(t)
			used := 0
			dead := false
			for _, limit := range limits {
				execSQL(t, db, "UPDATE events.outbox_owed SET next_retry_at = now() WHERE isfinite(next_retry_at)")
				line := fmt.Sprintf("run --once --sink %s --max-attempts 4 --sink-max-attempts hook=%d", hook, limit)
				advises(t, db, line, "drained")
				if !dead {
					used++
					dead = used >= limit
				}
				if calls.Load() != int64(used) {
					t.Fatalf("limit %d: %d calls, want %d", limit, calls.Load(), used)
				}
				execSQL(t, db, "DELETE FROM events.outbox_minute") // as after a day
				if dead {
					advises(t, db, "events show 1", fmt.Sprintf("hook: dead, %d attempt", used), "! left")
				} else {
					advises(t, db, "events show 1", "hook: retrying", " left")
					advises(t, db, "events show 1 -o json", fmt.Sprintf(`"attempts_left": %d,`, limit-used))
				}
			}
		})
	}
}

func TestReplicasWithDifferentLimits(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	hook, calls := failingHook(t)
	for _, own := range []string{"--max-attempts 2 --retry-delays 1ms", "--max-attempts 12 --sink-retry-delays hook=1ms,2ms"} {
		startWorker(t, db, strings.Fields("--sink "+hook+" "+own)...)
	}
	execSQL(t, db, "SELECT events.publish('order', i, 'Paid') FROM generate_series(1, 8) i")
	eventually(t, db, 8, "SELECT count(*) FROM events.outbox_failures WHERE dead")
	if n := calls.Load(); n < 8*2 || n > 8*12 {
		t.Errorf("%d calls", n)
	}
}

func TestIdleWorkerRecordsItsLimits(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	startWorker(t, db, "--group", "app", "--sink", "a=discard b=discard c=discard", "--sink-max-attempts", "a=1 b=500")
	pgtest.Eventually(t, func() error {
		o, err := status.Look(t.Context(), db.Pool)
		if err != nil {
			return err
		}
		for name, want := range map[string]int{"app/a": 1, "app/b": 500, "app/c": 10} {
			if got := o.Rates.MaxAttemptsOf(name); got != want {
				return fmt.Errorf("%s has %d attempts, want %d", name, got, want)
			}
		}
		return nil
	})
}
