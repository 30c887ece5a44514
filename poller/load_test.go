package poller

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// queryCountingDB counts the expensive queries, which normal load should not need.
type queryCountingDB struct {
	*modelDB
	reloads, byID, spans int
}

func (m *queryCountingDB) Reload(
	ctx context.Context,
	s roster.Subscriber,
	lanes []queue.Reload,
	perLane, maxBytes int,
) ([]fetch.Reloaded, error) {
	m.reloads++
	return m.modelDB.Reload(ctx, s, lanes, perLane, maxBytes)
}

func (m *queryCountingDB) ByID(
	ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int,
) ([]*queue.Row, error) {
	m.byID++
	return m.modelDB.ByID(ctx, readers, ids, maxBytes)
}

func (m *queryCountingDB) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	_, _, tail := req.Tail()
	if !tail {
		m.spans++
	}
	return m.modelDB.Page(ctx, req)
}

// beginWithEvent returns an open transaction that has inserted one event of the aggregate.
func (db *modelDB) beginWithEvent(aggregate int) *transaction {
	tx := db.begin(aggregateKey(aggregate))
	db.insertNext(tx, 1)
	return tx
}

// With a batch handler, a few calls handle all aggregates at once, so most handler slots appear
// idle. The queued events must not be evicted to find work for those slots, or they would be read
// twice.
func TestBatchDrainReloadsNothing(t *testing.T) {
	t.Parallel()
	const (
		aggregates = 100
		events     = 3000
		batchSize  = 50
	)
	cfg := Config{
		Group:                testGroup,
		BatchSize:            100,
		MaxBatchSize:         100,
		MaxBatchBytes:        1 << 20,
		Concurrency:          64,
		laneCap:              16,
		PollInterval:         never,
		DegradedPollInterval: never,
	}
	cfg.TakesBatches = func(int, string) bool { return true }
	db := &queryCountingDB{modelDB: &modelDB{blockOnFailure: true, now: 1}}
	for n := range events {
		db.commit(db.beginWithEvent(n % aggregates))
	}
	loop := newTestLoop(t, db, cfg)
	var outcomes []queue.Outcome
	loop.poller.settle = func(done queue.Outcome) { outcomes = append(outcomes, done) }
	var batches [][]queue.Run // the running batches
	startBatches := func() {
		for loop.memory.CanStart() {
			batches = append(batches, lanesOf(loop).Gather(loop.memory.Next(), batchSize, func(*queue.Row) bool { return true }))
		}
	}
	for handled := 0; handled < events; {
		for runNextTask(t, loop) {
			startBatches()
		}
		startBatches()
		if len(batches) == 0 {
			t.Fatalf("the drain stops after %d events", handled)
		}
		for _, run := range batches[0] {
			run.End(slices.Repeat([]dispatch.Outcome{{Kind: dispatch.Delivered}}, len(run)), nil)
		}
		batches = batches[1:]
		handled += len(outcomes)
		loop.applySettlements(db.settle(outcomes))
		outcomes = nil
	}
	if db.reloads > 0 {
		t.Errorf("lanes were reloaded %d times", db.reloads)
	}
}

func TestLateCommitsComeWithThePage(t *testing.T) {
	t.Parallel()
	for name, mine := range map[string]partition.Set{
		"the only worker": partition.All,
		"a replica":       partition.All.Without(1 << partition.Of(aggregateKey(2).ID)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := &queryCountingDB{modelDB: &modelDB{blockOnFailure: true, now: 1}}
			loop := newTestLoop(t, db, smallPages)
			loop.held.locked = mine
			loop.applyPartitions()
			first := db.beginWithEvent(1)
			second := db.beginWithEvent(2)
			db.commit(db.beginWithEvent(3))
			fetchOnce(t, loop)
			db.commit(first)
			db.commit(second)
			db.commit(db.beginWithEvent(1))
			db.spans = 0
			fetchOnce(t, loop)

			want := 4
			if mine != partition.All {
				want--
			}
			inFlight, _ := lanesOf(loop).Counts()
			gaps := loop.readers[0].cursor.Gaps()
			if inFlight != want || len(gaps) > 0 || db.byID+db.spans > 0 {
				t.Errorf("%d events in flight, want %d; gaps %v; %d reads by id and %d of spans", inFlight, want, gaps, db.byID, db.spans)
			}
		})
	}
}

// A reload can deliver an event in a gap below the cursor before a fetch sees it. Fetches also
// return processed rows, so writing the outcome must close that gap.
func TestReloadedLateCommitComesOnce(t *testing.T) {
	t.Parallel()
	db := &modelDB{blockOnFailure: true, now: 1}
	loop := newTestLoop(t, db, smallPages)
	late := db.beginWithEvent(1)
	db.commit(db.beginWithEvent(2))
	fetchOnce(t, loop)
	db.commit(late)
	lanesOf(loop).Defer(aggregateKey(1), 1)
	err := loop.reloadLanes(t.Context(), loop.readers[0])
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		done := queue.Outcome{Row: lanesOf(loop).Next(), Result: queue.Delivered}
		lanesOf(loop).End(done, nil)
		loop.applySettlements(db.settle([]queue.Outcome{done}))
	}
	fetchOnce(t, loop)
	again := lanesOf(loop).Next()
	if again != nil {
		t.Errorf("event %d comes again", again.ID)
	}
}

func TestOnlyALastingGapNeedsTheSequence(t *testing.T) {
	t.Parallel()
	for _, rolledBack := range []bool{false, true} {
		db := &modelDB{blockOnFailure: true, now: 1}
		loop := newTestLoop(t, db, Config{
			Group:         testGroup,
			BatchSize:     100,
			MaxBatchSize:  100,
			MaxBatchBytes: 1000,
			Concurrency:   4,
			laneCap:       100,
		})
		if rolledBack {
			db.rollback(db.beginWithEvent(0))
		}
		open := db.beginWithEvent(0)
		for n := range 20 { // Each fetch fills one gap and finds the next.
			next := db.beginWithEvent(n + 1)
			db.commit(open)
			db.commit(db.beginWithEvent(100))
			open = next
			readers, req, err := loop.planFetch(t.Context(), loop.readers[0])
			if err == nil {
				_, err = loop.fetchAndQueue(t.Context(), readers, req)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		loop.pace.Open = true
		loop.sequenceReadPending = loop.readers[0].cursor.NeedsSequenceRead()
		loop.sequenceReadAt = time.Now()
		soon := loop.needsSequenceRead(loop.readers, loop.sequenceReadAt.Add(sequenceInterval))
		later := loop.needsSequenceRead(loop.readers, loop.sequenceReadAt.Add(sequenceIntervalBusy))
		if soon != rolledBack || !later {
			t.Errorf("beside a rollback: %t; a reading is wanted soon: %t, later: %t", rolledBack, soon, later)
		}
	}
}

// The last fetch of a burst can be too early for a read of the sequence. The sweep stops at the
// watermark, so the read must not wait for another fetch.
func TestPostponedSequenceReadHappens(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{"a gap", "an empty wake-up", "none"} {
		db := &modelDB{blockOnFailure: true, now: 1}
		loop := newTestLoop(t, db, smallPages)
		db.commit(db.beginWithEvent(0))
		fetchOnce(t, loop)
		if reason == "a gap" {
			db.rollback(db.beginWithEvent(1))
		}
		if reason != "an empty wake-up" {
			db.commit(db.beginWithEvent(2))
		}
		loop.held.leader = true
		loop.pace.Frequent = true
		loop.wakePending = true
		loop.sequenceReadAt = time.Now().Add(never)
		fetchOnce(t, loop)

		for i, want := range []bool{reason != "none", false} {
			loop.sequenceReadAt = time.Time{}
			if err := loop.readStates(t.Context()); err != nil {
				t.Fatal(err)
			}
			if read := !loop.sequenceReadAt.IsZero(); read != want {
				t.Errorf("reason: %s; idle tick %d read the sequence: %t", reason, i, read)
			}
		}
	}
}

func TestRelaysUnderLoad(t *testing.T) {
	t.Parallel()
	t.Run("a replica that finds many events after a relay polls by itself", func(t *testing.T) {
		t.Parallel()
		for events, polls := range map[int]bool{1: false, 5: true} {
			db := &modelDB{blockOnFailure: true, now: 1}
			loop := newTestLoop(t, db, smallPages)
			loop.held.shared = true
			loop.pace = readplan.NewPace(readplan.PaceLimits{OpenAt: 5, OpenWithin: never, KeepWithin: never}, never, never)
			fetchOnce(t, loop)
			for n := range events {
				db.commit(db.beginWithEvent(n))
			}
			loop.wakePending = true
			fetchOnce(t, loop)
			if loop.pace.Open != polls {
				t.Errorf("after %d events it polls: %t", events, loop.pace.Open)
			}
		}
	})
}

// The periodic count of the replicas is too rare to move a killed replica's partitions in time.
func TestSilentPeerTriggersARebalance(t *testing.T) {
	t.Parallel()
	for _, peers := range [][]int32{nil, {7}} { // In the model, no peer is active.
		loop := newTestLoop(t, &modelDB{}, smallPages)
		loop.held = &heldPartitions{shared: true, peers: peers, rebalanceAt: time.Now().Add(never)}
		loop.statesPolledAt = time.Time{}
		if err := loop.readStates(t.Context()); err != nil {
			t.Fatal(err)
		}
		if due, _ := loop.needsRebalance(time.Now()); due != (peers != nil) {
			t.Errorf("with the silent peers %v, a rebalance is due: %t", peers, due)
		}
	}
}
