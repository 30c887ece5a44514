package poller

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

func (db *statementLog) Expand(ctx context.Context, name string, busy []uuid.UUID, limit int) ([]readplan.Due, error) {
	db.log = append(db.log, "Expand")
	return db.modelDB.Expand(ctx, name, busy, limit)
}

// stalledReplay is a loop whose replay waits for a running handler of the same aggregate.
type stalledReplay struct {
	*testLoop
	db      *statementLog
	running *queue.Row
}

func newStalledReplay(t *testing.T) stalledReplay {
	db := &statementLog{modelDB: modelDB{blockOnFailure: true, now: 1}}
	cfg := smallPages
	cfg.PollInterval = time.Hour
	cfg.DegradedPollInterval = time.Hour
	s := stalledReplay{testLoop: newTestLoop(t, db, cfg), db: db}
	for _, aggregate := range []int{1, 2, 1} {
		db.commit(db.beginWithEvent(aggregate))
	}
	db.markDelivered(1)
	db.markDelivered(2)
	runUntilIdle(t, s.testLoop)
	s.running = s.memory.Next()
	s.request(1)
	s.statesFresh = false
	runUntilIdle(t, s.testLoop)
	db.log = nil
	return s
}

// request asks for a replay from an event on, without a notification.
func (s stalledReplay) request(id int64) {
	s.db.ensureOwed(s.db.record(id), s.readers[0].Name).onward = true
}

func (s stalledReplay) runFor(t *testing.T, d time.Duration) {
	for range d / prepareBackoff {
		time.Sleep(prepareBackoff)
		s.readMailbox()
		runUntilIdle(t, s.testLoop)
	}
}

func TestStalledReplayTriesOncePerPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const polls = 3
		s := newStalledReplay(t)
		s.runFor(t, polls*statesInterval)
		got := slices.DeleteFunc(s.db.log, func(name string) bool { return name != "States" && name != "Expand" })
		if want := slices.Repeat([]string{"States", "Expand"}, polls); !slices.Equal(got, want) {
			t.Errorf("statements = %v, want %v", got, want)
		}
	})
}

func TestStalledReplayGoesOn(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		happen func(stalledReplay)
		within time.Duration
		starts int64
	}{
		"the handler returns": {func(s stalledReplay) {
			outcome := queue.Outcome{Row: s.running, Result: queue.Delivered}
			s.running.Queue().End(outcome, nil)
			s.applySettlements(s.db.settle([]queue.Outcome{outcome}))
		}, prepareBackoff, 1},
		"another replay": {func(s stalledReplay) {
			s.request(2)
			s.poller.Redriven()
		}, prepareBackoff, 2},
		"another replay without a notification": {func(s stalledReplay) { s.request(2) }, statesInterval, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStalledReplay(t)
				tc.happen(s)
				s.runFor(t, tc.within)
				r := s.memory.Next()
				if r == nil || r.ID != tc.starts {
					t.Errorf("started %+v, want event %d", r, tc.starts)
				}
			})
		})
	}
}
