package poller

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// metered is a table that counts the statements which a load should not need.
type metered struct {
	*table
	reloads, byID, spans int
}

func (m *metered) Reload(ctx context.Context, s roster.Subscriber, lanes []queue.Reload, sure int64, perLane, maxBytes int) ([]fetch.Reloaded, error) {
	m.reloads++
	return m.table.Reload(ctx, s, lanes, sure, perLane, maxBytes)
}

func (m *metered) ByID(ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int) ([]*queue.Row, error) {
	m.byID++
	return m.table.ByID(ctx, readers, ids, maxBytes)
}

func (m *metered) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	_, _, tail := req.Tail()
	if !tail {
		m.spans++
	}
	return m.table.Page(ctx, req)
}

// begun returns an open transaction with one event of an aggregate.
func (db *table) begun(aggregate int) *transaction {
	tx := db.begin(tableKey(aggregate))
	db.draw(tx, 1)
	return tx
}

// All lanes are in a few batches, so most handler slots look idle. The lanes must keep their queues
// all the same, or their events are read twice.
func TestBatchDrainReloadsNothing(t *testing.T) {
	t.Parallel()
	const (
		aggregates = 100
		events     = 3000
		batchSize  = 50
	)
	cfg := Config{BatchSize: 100, MaxBatchSize: 100, MaxBatchBytes: 1 << 20, Concurrency: 64, LaneCap: 16, PollInterval: never, DegradedPollInterval: never}
	cfg.TakesBatches = func(int, string) bool { return true }
	db := &metered{table: &table{holdBack: true, now: 1}}
	for n := range events {
		db.commit(db.begun(n % aggregates))
	}
	o := newOwner(t, db, cfg)
	var outcomes []queue.Outcome
	o.poller.settle = func(done queue.Outcome) { outcomes = append(outcomes, done) }
	var batches [][]queue.Run // under way
	startBatches := func() {
		for o.memory.Startable() > 0 {
			batches = append(batches, lanesOf(o).Gather(o.memory.Next(), batchSize, func(*queue.Row) bool { return true }))
		}
	}
	for handled := 0; handled < events; {
		for turn(t, o) {
			startBatches()
		}
		startBatches()
		if len(batches) == 0 {
			t.Fatalf("the drain stops after %d events", handled)
		}
		for _, run := range batches[0] {
			run.End(slices.Repeat([]dispatch.Outcome{{Kind: dispatch.Delivered}}, len(run)))
		}
		batches = batches[1:]
		handled += len(outcomes)
		o.takeSettled(db.settle(outcomes))
		outcomes = nil
	}
	if db.reloads > 0 {
		t.Errorf("lanes were reloaded %d times", db.reloads)
	}
}

func TestLateCommitsComeWithThePage(t *testing.T) {
	t.Parallel()
	for name, arrange := range map[string]func(cfg *Config, db *table) (mine partition.Set){
		"a lone subscriber": func(*Config, *table) partition.Set { return partition.All },
		"a named group": func(cfg *Config, _ *table) partition.Set {
			cfg.Group = "group"
			return partition.All
		},
		"a replica": func(*Config, *table) partition.Set {
			return partition.All.Without(1 << partition.Of(tableKey(2).ID))
		},
		"beside a dead letter": func(_ *Config, db *table) partition.Set {
			db.commit(db.begun(9))
			db.record(1).retryAt = deadLetter
			return partition.All
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := tens
			db := &metered{table: &table{holdBack: true, now: 1}}
			mine := arrange(&cfg, db.table)
			o := newOwner(t, db, cfg)
			o.held.locked = mine
			o.applyShare()
			first := db.begun(1)
			second := db.begun(2)
			db.commit(db.begun(3))
			fetchOnce(t, o)
			db.commit(first)
			db.commit(second)
			db.commit(db.begun(1))
			db.spans = 0
			fetchOnce(t, o)

			want := 4
			if mine != partition.All {
				want--
			}
			inFlight, _ := lanesOf(o).Counts()
			gaps := o.readers[0].cursor.Gaps()
			if inFlight != want || len(gaps) > 0 || db.byID+db.spans > 0 {
				t.Errorf("%d events in flight, want %d; gaps %v; %d reads by id and %d of spans", inFlight, want, gaps, db.byID, db.spans)
			}
		})
	}
}

// A reload can find a late commit before a fetch does. A named group still reads the row after its
// mark, so the mark has to close the gap.
func TestReloadedLateCommitComesOnce(t *testing.T) {
	t.Parallel()
	cfg := tens
	db := &table{holdBack: true, now: 1}
	cfg.Group = "group"
	o := newOwner(t, db, cfg)
	late := db.begun(1)
	db.commit(db.begun(2))
	fetchOnce(t, o)
	db.commit(late)
	lanesOf(o).Pass(tableKey(1), 1)
	err := o.reloadLanes(t.Context(), o.readers[0])
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		done := queue.Outcome{Row: lanesOf(o).Next(), Result: queue.Delivered}
		lanesOf(o).End(done)
		o.takeSettled(db.settle([]queue.Outcome{done}))
	}
	fetchOnce(t, o)
	again := lanesOf(o).Next()
	if again != nil {
		t.Errorf("event %d comes again", again.ID)
	}
}

func TestOnlyALastingGapNeedsTheSequence(t *testing.T) {
	t.Parallel()
	for _, rolledBack := range []bool{false, true} {
		db := &table{holdBack: true, now: 1}
		o := newOwner(t, db, Config{BatchSize: 100, MaxBatchSize: 100, MaxBatchBytes: 1000, Concurrency: 4, LaneCap: 100})
		if rolledBack {
			db.rollback(db.begun(0))
		}
		open := db.begun(0)
		for n := range 20 { // each fetch fills one gap, and finds the next
			next := db.begun(n + 1)
			db.commit(open)
			db.commit(db.begun(100))
			open = next
			party, req, err := o.gather(t.Context(), o.readers[0])
			if err == nil {
				_, err = o.fetchFor(t.Context(), party, req)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		o.pace.Open = true
		o.read = time.Now()
		soon := o.wantsReading(o.readers, o.read.Add(readPause))
		later := o.wantsReading(o.readers, o.read.Add(readPauseBusy))
		if soon != rolledBack || !later {
			t.Errorf("beside a rollback: %t; a reading is wanted soon: %t, later: %t", rolledBack, soon, later)
		}
	}
}

func TestRelaysUnderLoad(t *testing.T) {
	t.Parallel()
	t.Run("the keeper sends few, and one when the load ends", func(t *testing.T) {
		t.Parallel()
		o := newOwner(t, &table{}, tens)
		relays := 0
		now := time.Now()
		o.relay = func() { relays++ }
		o.gate.LeaveOpen()
		o.pace.Open = true
		for range 1000 {
			now = now.Add(time.Millisecond)
			o.relayAfterFetch(now)
		}
		o.pace.Open = false
		o.relayAfterFetch(now)
		if want := int(time.Second/relayPause) + 1; relays != want {
			t.Errorf("%d relays, want %d", relays, want)
		}
	})
	t.Run("a replica that finds many events after a relay polls by itself", func(t *testing.T) {
		t.Parallel()
		for events, polls := range map[int]bool{1: false, 5: true} {
			db := &table{holdBack: true, now: 1}
			o := newOwner(t, db, tens)
			o.held.shared = true
			o.pace = schedule.NewPace(schedule.PaceLimits{OpenAt: 5, OpenWithin: never, KeepWithin: never}, never, never)
			fetchOnce(t, o)
			for n := range events {
				db.commit(db.begun(n))
			}
			o.woken = true
			fetchOnce(t, o)
			if o.pace.Open != polls {
				t.Errorf("after %d events it polls: %t", events, o.pace.Open)
			}
		}
	})
}
