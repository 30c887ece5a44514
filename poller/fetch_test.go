package poller

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// rowCountingDB counts the rows that fetches return.
type rowCountingDB struct {
	*modelDB
	rows int
}

func (c *rowCountingDB) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	p, err := c.modelDB.Page(ctx, req)
	c.rows += len(p.Rows)
	return p, err
}

// Subscribers at the same position read each row only once between them. A paused subscriber falls
// behind without delaying the others, and shares their fetches again after catching up.
func TestReadersSharePages(t *testing.T) {
	t.Parallel()
	// Time ages the progress that the shared memory remembers, so the machine's speed matters. At
	// even slower speeds, the waiting queues count as stalled, and are returned to the database.
	for _, perTask := range []time.Duration{0, 1, 2, 3, 5, 7, 10, 15, 25} {
		perTask *= time.Millisecond
		t.Run(fmt.Sprint(perTask, " for each task"), func(t *testing.T) { testReadersSharePages(t, perTask) })
	}
}

func testReadersSharePages(t *testing.T, perTask time.Duration) {
	cfg := smallPages
	cfg.Subscribers = []string{"a", "b", "c"}
	cfg.Types = [][]string{{"*"}, {"*"}, {"*"}}
	cfg.Audience = simAudience(3)
	cfg.PollInterval = never
	cfg.DegradedPollInterval = never
	db := &rowCountingDB{modelDB: &modelDB{blockOnFailure: true, now: 1}}
	loop := newTestLoop(t, db, cfg)
	var outcomes []queue.Outcome
	loop.poller.settle = func(done queue.Outcome) { outcomes = append(outcomes, done) }
	now := time.Now().Add(time.Hour) // so that the loop's own clock ages nothing
	loop.memory.Reclaim(now)
	run := func() {
		for runNextTask(t, loop) {
			now = now.Add(perTask)
			loop.memory.Reclaim(now)
		}
	}
	var got [3]int
	deliver := func(events int) (fetched int) {
		for n := range events {
			tx := db.begin(aggregateKey(n))
			db.insertNext(tx, 1)
			db.commit(tx)
		}
		db.rows = 0
		loop.wakePending = true
		run()
		for loop.memory.CanStart() {
			for r := loop.memory.Next(); r != nil; r = loop.memory.Next() {
				got[r.Subscriber]++
				r.Queue().End(queue.Outcome{Row: r, Result: queue.Delivered}, nil)
			}
			loop.applySettlements(db.settle(outcomes))
			outcomes = nil
			run()
		}
		return db.rows
	}
	if rows := deliver(100); rows != 100 || got != [3]int{100, 100, 100} {
		t.Errorf("together they read %d rows and got %v", rows, got)
	}
	db.pausedNames = []string{testGroup + "/c"}
	loop.statesFresh = false
	if rows := deliver(200); rows != 200 || got != [3]int{300, 300, 100} {
		t.Errorf("beside a paused one they read %d rows and got %v", rows, got)
	}
	if n, _ := loop.readers[2].lanes.Counts(); n > cfg.limits().Rows+cfg.MaxBatchSize {
		t.Errorf("the paused one keeps %d events in memory", n)
	}
	db.pausedNames = nil
	loop.statesFresh = false
	deliver(0)
	if rows := deliver(100); rows != 100 || got != [3]int{400, 400, 400} {
		t.Errorf("together again they read %d rows and got %v", rows, got)
	}
}

// The queue of a single busy aggregate holds less than two pages. Fetches must shrink to fit it, so
// that no row is read twice.
func TestPagesFitALongLane(t *testing.T) {
	t.Parallel()
	db := &modelDB{blockOnFailure: true, now: 1}
	loop := newTestLoop(t, db, smallPages)
	tx := db.begin(aggregateKey(1))
	for range 100 {
		db.insertNext(tx, 1)
	}
	db.commit(tx)
	for id := int64(1); id <= 100; id++ {
		if now := time.Now(); !loop.readers[0].nextPageAt(now, false).After(now) {
			fetchOnce(t, loop)
		}
		loop.readers[0].crowdedSince = time.Time{} // A slow machine must not hit crowdedTimeout.
		done := queue.Outcome{Row: lanesOf(loop).Next(), Result: queue.Delivered}
		if done.Row == nil || done.Row.ID != id {
			t.Fatalf("without a reload, event %d is %+v", id, done.Row)
		}
		lanesOf(loop).End(done, nil)
		loop.applySettlements(db.settle([]queue.Outcome{done}))
	}
}
