package poller

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/queue"
)

// A replay of this size is many times what the memory and the waiting lanes hold, and has more
// aggregates than one step expands.
const (
	replayedAggregates = 400
	replayedEvents     = 3 * replayedAggregates
)

// liveWork creates an event that must not wait for a replay, and returns its id and its aggregate.
type liveWork func(*longReplay) (id int64, aggregate int)

// The worker must load live work while a replay fills its memory, and deliver it long before the
// replay ends.
func TestLiveWorkOvertakesAReplay(t *testing.T) {
	t.Parallel()
	const (
		unrelated = replayedAggregates + 1
		last      = replayedAggregates - 1 // The replay would reach this aggregate last.
	)
	works := map[string]liveWork{
		"the retry of a new event": func(s *longReplay) (int64, int) {
			id := s.publish(unrelated)
			s.waitInFlight(func(row *queue.Row) bool { return row.ID == id })
			s.results <- nil
			s.results <- dispatch.RetryAfter(0, errors.New("once"))
			return id, unrelated
		},
		"a retry that somebody else has made due": func(s *longReplay) (id int64, _ int) {
			tx := begin(s.t, s.db)
			id = insert(s.t, tx, unrelated)
			_, err := tx.Exec(s.t.Context(), retryAll+" WHERE id = $2", s.subscriberName(), id)
			if err != nil {
				s.t.Fatal(err)
			}
			commit(s.t, tx)
			return id, unrelated
		},
		"a new event of a replayed aggregate": func(s *longReplay) (int64, int) { return s.publish(last), last },
	}
	for kind, statement := range map[string]string{"replay": replayAll, "resend": resendAll} {
		for name, work := range works {
			t.Run(kind+"/"+name, func(t *testing.T) {
				t.Parallel()
				newLongReplay(t, statement).check(work)
			})
		}
	}
}

// longReplay is a worker whose only handler call waits for a result, while replayed events fill
// its memory.
type longReplay struct {
	*bundle
	db      *pgtest.DB
	calls   chan *event.Event
	results chan error
	release func() // lets all further calls succeed
}

func newLongReplay(t *testing.T, statement string) *longReplay {
	db := pgtest.Database(t)
	insertMany(t, db.Pool, replayedEvents/replayedAggregates, replayedAggregates)
	s := &longReplay{db: db, calls: make(chan *event.Event, 2*replayedEvents), results: make(chan error)}
	s.release = sync.OnceFunc(func() { close(s.results) })
	handle := func(_ context.Context, e *event.Event) error {
		s.calls <- e
		return <-s.results
	}
	s.bundle = prepare(t, db, handle, func(c *Config) {
		c.Concurrency = 1
		c.BatchSize = 16
		c.MaxBatchSize = 16
		c.laneCap = 2
	})
	s.exec("UPDATE events.outbox SET published_at = now()")
	s.adoptOutcomes()
	s.run()
	t.Cleanup(s.release)
	s.exec(statement, s.subscriberName())
	s.Redriven()
	s.wait("a full memory", func() bool { return len(s.calls) == 1 && len(s.inFlight()) >= s.cfg.limits().Rows })
	return s
}

func (s *longReplay) inFlight() []*queue.Row { return s.currentMemory.Load().InFlight() }

func (s *longReplay) waitInFlight(is func(*queue.Row) bool) {
	s.t.Helper()
	s.wait("the event to be read", func() bool { return slices.ContainsFunc(s.inFlight(), is) })
}

func (s *longReplay) publish(aggregate int) int64 {
	defer s.Wake()
	return insert(s.t, s.db.Pool, aggregate)
}

func (s *longReplay) check(work liveWork) {
	id, aggregate := work(s)
	s.waitInFlight(func(row *queue.Row) bool {
		return row.Aggregate.ID == aggregateID(aggregate) && row.Owed
	})
	s.release()
	s.waitRows(replayedEvents+1, delivered)

	latest := map[uuid.UUID]int64{}
	replayed := 0
	for range len(s.calls) {
		e := <-s.calls
		switch {
		case e.ID != id:
			replayed++
		case replayed > replayedEvents/2:
			s.t.Errorf("event %d has waited for %d of %d replayed events", id, replayed, replayedEvents)
		}
		if e.ID < latest[e.AggregateID] {
			s.t.Errorf("event %d came after event %d of its aggregate", e.ID, latest[e.AggregateID])
		}
		latest[e.AggregateID] = e.ID
	}
	if replayed != replayedEvents {
		s.t.Errorf("%d events were replayed, want %d", replayed, replayedEvents)
	}
}
