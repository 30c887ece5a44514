package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// journal records the handler calls of all workers, and any violations among them.
type journal struct {
	mu       sync.Mutex
	busy     map[uuid.UUID]bool
	last     map[uuid.UUID]int64
	handled  map[int64]int
	problems []string
}

func newJournal() *journal {
	return &journal{busy: make(map[uuid.UUID]bool), last: make(map[uuid.UUID]int64), handled: make(map[int64]int)}
}

func (j *journal) Handle(_ context.Context, e *outbox.Event) error {
	j.mu.Lock()
	if j.busy[e.AggregateID] {
		j.problems = append(j.problems, fmt.Sprintf("event %d came while another of its aggregate was handled", e.ID))
	}
	if last := j.last[e.AggregateID]; e.ID < last {
		j.problems = append(j.problems, fmt.Sprintf("event %d came after the later event %d", e.ID, last))
	}
	j.busy[e.AggregateID] = true
	j.last[e.AggregateID] = e.ID
	j.handled[e.ID]++
	j.mu.Unlock()
	// Take some time, so that events are in flight whenever a worker stops.
	time.Sleep(rand.N(2 * time.Millisecond))
	j.mu.Lock()
	defer j.mu.Unlock()
	j.busy[e.AggregateID] = false
	return nil
}

func waitPartitions(t *testing.T, workers []*running, want string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		have := make([]int, len(workers))
		for i, w := range workers {
			have[i] = w.Health().Partitions
		}
		if fmt.Sprint(have) != want {
			return fmt.Errorf("the workers have %v partitions, want %s", have, want)
		}
		return nil
	})
}

// waitEqualParts waits until the partitions are evenly distributed among the workers.
func waitEqualParts(t *testing.T, workers []*running) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		least := 64
		most := 0
		sum := 0
		for _, w := range workers {
			n := w.Health().Partitions
			least = min(least, n)
			most = max(most, n)
			sum += n
		}
		if sum != 64 {
			return fmt.Errorf("the workers have %d partitions together, want 64: each has exactly one owner", sum)
		}
		if most > least+1 {
			return fmt.Errorf("the workers have %d to %d partitions, want shares that differ by at most 1", least, most)
		}
		return nil
	})
}

func TestReplicasShare(t *testing.T) {
	t.Parallel()
	t.Run("while they come and go, each event is handled once and each aggregate in order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		j := newJournal()
		start := func() *running {
			return startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", j) })
		}
		workers := []*running{start(), start(), start()}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var publishers sync.WaitGroup
		published := make([]int, 4)
		for n := range published {
			aggregates := make([]outbox.Message, 20)
			for i := range aggregates {
				aggregates[i] = newMessage("Placed")
			}
			publishers.Go(func() {
				for ctx.Err() == nil {
					ids, err := publishAll(context.Background(), db.Pool, aggregates[rand.N(len(aggregates))], aggregates[rand.N(len(aggregates))])
					if err != nil {
						t.Error(err)
						return
					}
					published[n] += len(ids)
					time.Sleep(rand.N(4 * time.Millisecond))
				}
			})
		}
		for i := range 8 {
			workers = append(workers, start())
			if err := workers[i].stop(); err != nil {
				t.Fatal(err)
			}
		}
		cancel()
		publishers.Wait()
		eventually(t, db.Pool, 0, isUndelivered)
		j.mu.Lock()
		defer j.mu.Unlock()
		total := 0
		for _, n := range published {
			total += n
		}
		for id, times := range j.handled {
			if times != 1 {
				j.problems = append(j.problems, fmt.Sprintf("event %d was handled %d times", id, times))
			}
		}
		if len(j.handled) != total {
			t.Errorf("%d events were handled, want all %d: a handover loses none", len(j.handled), total)
		}
		if len(j.problems) > 0 {
			t.Errorf("want each event once and each aggregate in order, got:\n%s", strings.Join(j.problems, "\n"))
		}
		for i, w := range workers {
			if n := w.Health().Rescues; n > 0 {
				t.Errorf("the sweep of worker %d has rescued %d events, want 0: a partition's new owner reads its backlog", i, n)
			}
		}
	})

	t.Run("after a silence no wake-up is lost, also while the leader changes", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		j := newJournal()
		start := func() *running {
			return startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", j) })
		}
		workers := []*running{start(), start(), start()}
		for round := range 40 {
			time.Sleep(rand.N(30 * time.Millisecond))
			var burst sync.WaitGroup
			for range 4 {
				burst.Go(func() {
					if _, err := publishAll(context.Background(), db.Pool, newMessage("Placed"), newMessage("Placed"), newMessage("Placed")); err != nil {
						t.Error(err)
					}
				})
			}
			if round%8 == 7 {
				if err := workers[round/8].stop(); err != nil { // the oldest is the leader
					t.Error(err)
				}
				workers = append(workers, start())
			}
			burst.Wait()
			eventually(t, db.Pool, 0, isUndelivered)
		}
		for i, w := range workers {
			if n := w.Health().Rescues; n > 0 {
				t.Errorf("the sweep of worker %d has rescued %d events, want 0: each commit must wake a fetch", i, n)
			}
		}
	})

	t.Run("they have equal parts, and one that loses its session loses no event", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		j := newJournal()
		var workers []*running
		for range 3 {
			workers = append(workers, startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", j) }))
		}
		waitEqualParts(t, workers)
		for range 3 {
			if _, err := db.Pool.Exec(t.Context(), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE datname = current_database() AND application_name LIKE 'outbox/owner%' ORDER BY random() LIMIT 1`); err != nil {
				t.Fatal(err)
			}
			for range 50 {
				publish1(t, db.Pool, newMessage("Placed"))
			}
			eventually(t, db.Pool, 0, isUndelivered)
			waitEqualParts(t, workers)
		}
	})

	t.Run("one with other subscribers stands by until they have stopped, and says so", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		j := newJournal()
		old := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe("Placed", "mail", j) })
		waitPartitions(t, []*running{old}, "[64]")
		newer := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) {
			w.Subscribe("Placed", "mail", j)
			w.Subscribe("Placed", "stock", j)
		})
		h := newer.Health()
		if h.Owner {
			t.Error("the newer worker is an owner, want a standby: its subscribers differ")
		}
		if h.Partitions != 0 {
			t.Errorf("the newer worker has %d partitions, want 0: its subscribers differ", h.Partitions)
		}
		if !strings.Contains(newer.log.String(), "other_workers_differ") {
			t.Errorf("want other_workers_differ in the log as the reason to stand by, got:\n%s", newer.log)
		}
		if err := old.stop(); err != nil {
			t.Fatal(err)
		}
		waitPartitions(t, []*running{old, newer}, "[0 64]")
	})

	t.Run("one that works alone and those that share exclude each other", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		j := newJournal()
		start := func(single bool) *running {
			return startWorker(t, outbox.Config{DatabaseURL: db.URL, Single: single}, func(w *outbox.Worker) { w.Subscribe("Placed", "mail", j) })
		}
		alone := start(true)
		sharing := start(false)
		waitPartitions(t, []*running{alone, sharing}, "[64 0]")
		pgtest.Eventually(t, func() error {
			if log := sharing.log.String(); !strings.Contains(log, "some work alone (--single) and some share") {
				return fmt.Errorf("want --single in the log as the reason to stand by, got:\n%s", log)
			}
			return nil
		})
		if err := alone.stop(); err != nil {
			t.Fatal(err)
		}
		waitPartitions(t, []*running{sharing}, "[64]")
		next := start(true)
		waitPartitions(t, []*running{next}, "[0]")
		if err := sharing.stop(); err != nil {
			t.Fatal(err)
		}
		waitPartitions(t, []*running{next}, "[64]")
	})
}
