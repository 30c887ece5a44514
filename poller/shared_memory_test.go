package poller

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// crowd describes a worker with many subscribers, and their endless backlog.
type crowd struct {
	subscribers int
	size        int  // of each payload
	oneType     bool // all subscribers want all events
	streak      int  // the number of consecutive events with the same type
	aggregates  int  // 0 gives each event its own
	batches     bool
}

func crowds() (all []crowd) {
	for _, subscribers := range []int{2, 20, 200} {
		for _, size := range []int{10, 1500, 20_000, 300_000} {
			for _, c := range []crowd{{}, {oneType: true}, {batches: true}, {streak: 100}} {
				c.subscribers = subscribers
				c.size = size
				all = append(all, c)
			}
		}
	}
	return all
}

// crowdPage is the crowd's MaxBatchBytes, and crowdRows its MaxBatchSize.
const (
	crowdPage = 1 << 20
	crowdRows = 250
)

// crowdedBacklog is like [endlessBacklog], but keeps to a request's limit for the payloads. They
// all use the same memory, so that the test needs little.
type crowdedBacklog struct {
	modelDB
	crowd
	payload []byte
}

func (db *crowdedBacklog) Page(_ context.Context, req fetch.Request) (page fetch.Page, err error) {
	bytesLeft := req.MaxBytes
	for i := range int64(req.Limit) {
		id := max(1, req.Spans[0].First) + i
		row := &queue.Row{ID: id, EventType: strconv.Itoa(int(id) / max(1, db.streak) % db.subscribers)}
		binary.BigEndian.PutUint64(row.Aggregate.ID[:], uint64(id))
		if db.aggregates > 0 {
			row.Aggregate = aggregateKey(int(id) % db.aggregates)
		}
		if db.oneType {
			row.EventType = "0"
		}
		if bytesLeft >= 0 {
			row.Payload = db.payload
			bytesLeft -= len(db.payload)
		}
		page.Rows = append(page.Rows, row)
	}
	db.lastValue = max(db.lastValue, page.Rows[req.Limit-1].ID)
	return page, nil
}

// crowdLoop plays the handlers and the settler for a loop on a [crowdedBacklog].
type crowdLoop struct {
	*testLoop
	crowd
	t        *testing.T
	now      time.Time
	outcomes []queue.Outcome
	running  [][]queue.Run // the calls that hang
}

func newCrowdLoop(t *testing.T, c crowd) *crowdLoop {
	cfg := typePerSubscriber(c.subscribers, crowdRows)
	cfg.BatchSize = 50
	cfg.MaxBatchBytes = crowdPage
	cfg.Concurrency = 16
	cfg.TakesBatches = func(int, string) bool { return c.batches }
	if c.oneType {
		var all []int
		for i := range c.subscribers {
			all = append(all, i)
		}
		cfg.Audience = func(string) []int { return all }
	}
	l := &crowdLoop{crowd: c, t: t, now: time.Now()}
	l.testLoop = newTestLoop(t, &crowdedBacklog{crowd: c, payload: make([]byte, c.size)}, cfg)
	l.poller.settle = func(o queue.Outcome) { l.outcomes = append(l.outcomes, o) }
	return l
}

// round stands for 25 ms, in which each reader fetches up to fetches pages. The calls of the first
// fast subscribers succeed at once, and the others hang. It returns the events of subscriber 0.
func (l *crowdLoop) round(fast, fetches int) (handled int) {
	l.now = l.now.Add(25 * time.Millisecond)
	l.memory.Reclaim(l.now)
	for _, r := range l.readers {
		for range fetches {
			if !r.hasCapacity(r.lanes.Capacity()) {
				break
			}
			if err := l.runTask(context.Background(), readplan.Fetching, r); err != nil {
				l.t.Fatal(err)
			}
			n := l.call(r, r.index < fast)
			if r.index == 0 {
				handled += n
			}
		}
		l.call(r, r.index < fast)
	}
	for _, o := range l.outcomes {
		l.memory.ApplySettlements([]queue.Settlement{{Outcome: o, Applied: true}})
	}
	l.outcomes = nil
	return handled
}

func (l *crowdLoop) call(r *reader, succeeds bool) (events int) {
	for first := r.lanes.Next(); first != nil; first = r.lanes.Next() {
		if succeeds {
			r.lanes.End(queue.Outcome{Row: first, Result: queue.Delivered}, nil)
			events++
			continue
		}
		runs := []queue.Run{{first}}
		if l.batches {
			runs = r.lanes.Gather(first, 500, func(*queue.Row) bool { return true })
		}
		l.running = append(l.running, runs)
	}
	return events
}

// checkBound counts the memory of the events in flight, apart from the first event of each call.
func (l *crowdLoop) checkBound() {
	l.t.Helper()
	bytes := 0
	payloads := map[int64]bool{}
	heads := map[*queue.Row]bool{}
	for _, runs := range l.running {
		heads[runs[0][0]] = true
	}
	for _, r := range l.memory.InFlight() {
		if heads[r] {
			continue
		}
		bytes += queue.RowOverhead
		if !payloads[r.ID] || !l.oneType {
			bytes += len(r.Payload)
		}
		payloads[r.ID] = true
	}
	budget := l.cfg.budget()
	if most := budget.Bytes + crowdPage + l.subscribers*(budget.Minimum+l.size+queue.RowOverhead); bytes > most {
		l.t.Fatalf("the waiting events take %d bytes, want at most %d", bytes, most)
	}
}

func TestSubscribersShareTheMemory(t *testing.T) {
	t.Parallel()
	for _, c := range crowds() {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			l := newCrowdLoop(t, c)
			for _, fast := range []int{0, 1} {
				for range 3 {
					l.round(fast, 8)
					l.checkBound()
				}
			}
		})
	}
}

// The others hang from the start, or after they have been fast and have taken the memory.
func TestStalledSubscribersLeaveRoom(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1500, 20_000} {
		for _, fastRounds := range []int{0, 4} {
			c := crowd{subscribers: 20, size: size, oneType: true}
			t.Run(fmt.Sprintf("%d bytes, fast for %d rounds", size, fastRounds), func(t *testing.T) {
				l := newCrowdLoop(t, c)
				for range fastRounds {
					l.round(c.subscribers, 2)
				}
				var handled []int
				for range 40 {
					handled = append(handled, l.round(1, 8))
				}
				l.checkBound()
				limits := l.readers[0].lanes.Limits()
				alone := min(limits.Rows, limits.Bytes/(size+queue.RowOverhead))
				if got := slices.Min(handled[35:]); got < alone*2/5 {
					t.Errorf("the fast subscriber handles %d events between two settlements, want about half of %d or more", got, alone)
				}
			})
		}
	}
}

// The events of a few aggregates, whose calls hang, could fill the memory.
func TestBusyAggregatesLeaveRoomForOthers(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1500, 20_000, 100_000} {
		c := crowd{subscribers: 20, size: size, streak: 3, aggregates: 7}
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			l := newCrowdLoop(t, c)
			for range 10 {
				l.round(0, 8)
			}
			least := math.MaxInt
			for _, r := range l.readers {
				_, running := r.lanes.Counts()
				least = min(least, running)
				if !r.hasCapacity(r.lanes.Capacity()) {
					t.Errorf("%s cannot fetch, want room: it has free slots", r.Name)
				}
			}
			if least != c.aggregates {
				t.Errorf("a subscriber runs %d calls, want one for each of %d aggregates", least, c.aggregates)
			}
		})
	}
}
