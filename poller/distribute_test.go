package poller

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/settle"
)

// typePerSubscriber configures n subscribers. Each wants the type that is its index.
func typePerSubscriber(n, page int) Config {
	cfg := Config{
		Group: testGroup, BatchSize: page, MaxBatchSize: page, MaxBatchBytes: 1 << 20, Concurrency: 4, laneCap: 4,
		PollInterval: time.Hour, DegradedPollInterval: time.Hour,
	}
	audiences := map[string][]int{}
	for i := range n {
		name := strconv.Itoa(i)
		cfg.Subscribers = append(cfg.Subscribers, name)
		cfg.Types = append(cfg.Types, []string{name})
		audiences[name] = []int{i}
	}
	cfg.Audience = func(eventType string) []int { return audiences[eventType] }
	return cfg
}

// endlessBacklog fills each page with events whose types rotate through those of the subscribers.
type endlessBacklog struct {
	modelDB
	sharers []int // for each fetch, the number of its readers
}

func (db *endlessBacklog) Page(_ context.Context, req fetch.Request) (page fetch.Page, err error) {
	db.sharers = append(db.sharers, len(req.Readers))
	subscribers := db.program.Subscribers
	for i := range int64(req.Limit) {
		id := max(1, req.Spans[0].First) + i
		page.Rows = append(page.Rows, &queue.Row{
			ID: id, Aggregate: aggregateKey(int(id)), EventType: subscribers[int(id)%len(subscribers)].Types[0], Payload: noPayload,
		})
	}
	db.lastValue = max(db.lastValue, page.Rows[req.Limit-1].ID)
	return page, nil
}

// backlogLoop is a loop on an [endlessBacklog], whose outcomes wait for the test.
type backlogLoop struct {
	*testLoop
	db       *endlessBacklog
	outcomes []queue.Outcome
}

func newBacklogLoop(t *testing.T, subscribers, page int) *backlogLoop {
	l := &backlogLoop{db: &endlessBacklog{}}
	l.testLoop = newTestLoop(t, l.db, typePerSubscriber(subscribers, page))
	l.poller.settle = func(o queue.Outcome) { l.outcomes = append(l.outcomes, o) }
	return l
}

// handleAndSettle delivers the queued events, and commits all outcomes.
func (l *backlogLoop) handleAndSettle() *settle.Writes {
	for r := l.memory.Next(); r != nil; r = l.memory.Next() {
		r.Queue().End(queue.Outcome{Row: r, Result: queue.Delivered}, nil)
	}
	slices.SortFunc(l.outcomes, func(a, b queue.Outcome) int { return int(a.Row.ID - b.Row.ID) })
	writes := settle.PlanWrites(l.outcomes, settle.Rules{Subscribers: l.db.program.Names()})
	l.applySettlements(writes.Settlements(time.Now()))
	l.outcomes = l.outcomes[:0]
	return writes
}

func TestUnwantedEventIsSkippedOnce(t *testing.T) {
	t.Parallel()
	const page = idrange.BlockSize - 1 // the ids of the first block
	for _, subscribers := range []int{2, 20, 63, 64, 65, 128, 200} {
		t.Run(fmt.Sprint(subscribers, " subscribers"), func(t *testing.T) {
			l := newBacklogLoop(t, subscribers, page)
			fetchOnce(t, l.testLoop)
			l.restartReaders() // which reads the same events again
			fetchOnce(t, l.testLoop)
			if len(l.outcomes) != page {
				t.Errorf("got %d skips, want one for each of %d events", len(l.outcomes), page)
			}

			bits := l.handleAndSettle().Settle.MarkBits
			allButZero := "7" + string(slices.Repeat([]byte("f"), 255))
			if !slices.Equal(bits, slices.Repeat([]string{allButZero}, subscribers)) {
				t.Errorf("got the bits %v, want those of all events for each subscriber", bits)
			}
			for _, r := range l.readers {
				rows, bytes := r.lanes.Capacity()
				limits := r.lanes.Limits()
				if rows != limits.Rows {
					t.Errorf("%s has room for %d rows, want %d: all events are settled", r.Name, rows, limits.Rows)
				}
				if bytes != limits.Bytes {
					t.Errorf("%s has room for %d bytes, want %d: all events are settled", r.Name, bytes, limits.Bytes)
				}
			}
		})
	}
}

func TestReadersWaitTogetherForTheSettler(t *testing.T) {
	t.Parallel()
	const subscribers = 20
	l := newBacklogLoop(t, subscribers, 100)
	for range 3 {
		runUntilIdle(t, l.testLoop)
		l.handleAndSettle()
	}
	if slices.Min(l.db.sharers) != subscribers {
		t.Errorf("the fetches had %v readers, want %d each, so that no event is read twice", l.db.sharers, subscribers)
	}
}

// This test is not parallel, because it counts the allocations of the whole process.
func TestAllocationsPerEventHardlyGrowWithSubscribers(t *testing.T) {
	const page = 1000
	perEvent := func(subscribers int) float64 {
		l := newBacklogLoop(t, subscribers, page)
		return testing.AllocsPerRun(5, func() {
			fetchOnce(t, l.testLoop)
			l.handleAndSettle()
		}) / page
	}
	alone := perEvent(1)
	// An event needs its subscriber's row, the row of the skip, and the set of skippers. The rest
	// is allocated once for each subscriber and page.
	for subscribers, allowed := range map[int]float64{20: 4.5, 200: 6} {
		if extra := perEvent(subscribers) - alone; extra > allowed {
			t.Errorf("with %d subscribers an event takes %.1f allocations more than with one, want at most %.1f", subscribers, extra, allowed)
		}
	}
}
