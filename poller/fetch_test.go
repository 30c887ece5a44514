package poller

import (
	"context"
	"testing"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// counted is a table that counts the rows of its fetches.
type counted struct {
	*table
	rows int
}

func (c *counted) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	p, err := c.table.Page(ctx, req)
	c.rows += len(p.Rows)
	return p, err
}

func TestReadersSharePages(t *testing.T) {
	t.Parallel()
	cfg := tens
	cfg.Subscribers = []string{"a", "b", "c"}
	cfg.Types = [][]string{{"*"}, {"*"}, {"*"}}
	cfg.Audience = worldAudience(3)
	cfg.PollInterval = never
	cfg.DegradedPollInterval = never
	db := &counted{table: &table{holdBack: true, now: 1}}
	o := newOwner(t, db, cfg)
	var outcomes []queue.Outcome
	o.poller.settle = func(done queue.Outcome) { outcomes = append(outcomes, done) }
	var got [3]int
	deliver := func(events int) (fetched int) {
		for n := range events {
			tx := db.begin(tableKey(n))
			db.draw(tx, 1)
			db.commit(tx)
		}
		db.rows = 0
		o.woken = true
		for rest(t, o); o.memory.Startable() > 0; rest(t, o) {
			for r := o.memory.Next(); r != nil; r = o.memory.Next() {
				got[r.Subscriber]++
				r.Queue().End(queue.Outcome{Row: r, Result: queue.Delivered})
			}
			o.takeSettled(db.settle(outcomes))
			outcomes = nil
		}
		return db.rows
	}
	if rows := deliver(100); rows != 100 || got != [3]int{100, 100, 100} {
		t.Errorf("together they read %d rows and got %v", rows, got)
	}
	db.pausedNames = []string{"c"}
	o.knowsStates = false
	if rows := deliver(200); rows != 200 || got != [3]int{300, 300, 100} {
		t.Errorf("beside a paused one they read %d rows and got %v", rows, got)
	}
	if n, _ := o.readers[2].lanes.Counts(); n > cfg.limits().Rows+cfg.MaxBatchSize {
		t.Errorf("the paused one keeps %d events in memory", n)
	}
	db.pausedNames = nil
	o.knowsStates = false
	deliver(0)
	if rows := deliver(100); rows != 100 || got != [3]int{400, 400, 400} {
		t.Errorf("together again they read %d rows and got %v", rows, got)
	}
}

// The lane of a busy aggregate holds less than two pages. The pages fit it, so no row is read
// twice.
func TestPagesFitALongLane(t *testing.T) {
	t.Parallel()
	db := &table{holdBack: true, now: 1}
	o := newOwner(t, db, tens)
	tx := db.begin(tableKey(1))
	for range 100 {
		db.draw(tx, 1)
	}
	db.commit(tx)
	for id := int64(1); id <= 100; id++ {
		if now := time.Now(); !o.readers[0].nextPage(now, false).After(now) {
			fetchOnce(t, o)
		}
		o.readers[0].crowded = time.Time{} // the handler is quick, whatever this machine is
		done := queue.Outcome{Row: lanesOf(o).Next(), Result: queue.Delivered}
		if done.Row == nil || done.Row.ID != id {
			t.Fatalf("without a reload, event %d is %+v", id, done.Row)
		}
		lanesOf(o).End(done)
		o.takeSettled(db.settle([]queue.Outcome{done}))
	}
}
