package settle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

var (
	errUnavailable = errors.New("connection refused")
	errRejected    = fmt.Errorf("settle: %w", &pgconn.PgError{Code: "22021", Message: "invalid byte sequence"})
)

var fullBatch = Batch{Outcomes: 64, Bytes: 1 << 20}

// progress is an event's bit and its owed row.
type progress struct {
	delivered, dead bool
	retryCount      int32
	state           queue.State // in which the event is fetched
}

// fakeTable holds one subscriber's progress in memory. Like the real statement, it applies a first
// failure only once.
type fakeTable map[int64]*progress

func (db fakeTable) settle(batch []queue.Outcome) []queue.Settlement {
	w := PlanWrites(batch, Rules{Subscribers: []string{"only"}})
	for _, o := range batch {
		db[o.Row.ID].delivered = o.Result.Kind == dispatch.Delivered
	}
	for i, id := range w.Settle.OwedIds {
		if r := db[id]; r.retryCount == 0 && w.Settle.DelaysUs[i] != DelayOfSuccess {
			r.retryCount = w.Settle.NewCounts[i]
			r.dead = w.Settle.DelaysUs[i] == delayOfDead
			w.Owed = append(w.Owed, eventsdb.SettleRow{ID: id, Subscriber: "only", DueAt: timestamp(1)})
		}
	}
	return w.Settlements(time.Now())
}

// settlerFixture runs a Settler against a fakeTable. Use it inside a synctest bubble.
type settlerFixture struct {
	*Settler
	t        rapid.TB
	db       fakeTable
	log      bytes.Buffer
	added    map[int64]queue.Outcome
	results  map[int64]queue.Settlement
	stop     context.CancelFunc
	drain    chan struct{}
	finished chan struct{}

	delay time.Duration // duration of each write
	// faults scripts the next writes: "" succeeds, "unavailable" fails, and "response lost" commits
	// but returns an error.
	faults       []string
	poison       map[int64]bool // events rejected until the settler turns the outcome into a retry
	unwritable   map[int64]bool // events for which every write is rejected
	hookFailsFor atomic.Int64   // id of the event for which the hook fails
	writes       int
}

func newSettlerFixture(t rapid.TB, events int) *settlerFixture {
	b := &settlerFixture{
		t:          t,
		db:         fakeTable{},
		added:      map[int64]queue.Outcome{},
		results:    map[int64]queue.Settlement{},
		drain:      make(chan struct{}),
		finished:   make(chan struct{}),
		poison:     map[int64]bool{},
		unwritable: map[int64]bool{},
	}
	for id := range int64(events) {
		b.db[id+1] = &progress{}
	}
	b.Settler = New(b.writeBatch, b.onSettled, fullBatch, zerolog.New(&b.log))
	return b
}

func (b *settlerFixture) start() {
	ctx, stop := context.WithCancel(context.Background())
	b.stop = stop
	go func() {
		defer close(b.finished)
		b.Run(ctx, b.drain)
	}()
}

// cancelAndWait cancels the settler's context, and waits for Run to return.
func (b *settlerFixture) cancelAndWait() {
	b.stop()
	<-b.finished
}

// drainAndWait lets the settler write all pending outcomes, and waits for Run to return.
func (b *settlerFixture) drainAndWait() {
	close(b.drain)
	<-b.finished
	b.stop()
}

func (b *settlerFixture) handle(id int64, kind dispatch.Kind) {
	o := queue.Outcome{Row: &queue.Row{ID: id, State: b.db[id].state}, Result: &dispatch.Outcome{Kind: kind, Delay: time.Hour}}
	b.added[id] = o
	b.Add(o)
}

func (b *settlerFixture) writeBatch(ctx context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
	b.writes++
	if !slices.IsSortedFunc(batch, func(x, y queue.Outcome) int { return int(x.Row.ID - y.Row.ID) }) {
		b.t.Errorf("a write is not in id order: %v", ids(batch))
	}
	select {
	case <-time.After(b.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	fault := ""
	if len(b.faults) > 0 {
		fault = b.faults[0]
		b.faults = b.faults[1:]
	}
	if fault == "unavailable" {
		return nil, errUnavailable
	}
	for _, o := range batch {
		if b.unwritable[o.Row.ID] || (b.poison[o.Row.ID] && !strings.Contains(o.Result.Error, "could not be written")) {
			return nil, errRejected
		}
	}
	for _, o := range batch {
		if b.hookFailsFor.Load() == o.Row.ID && o.Result.Kind == dispatch.Delivered {
			return nil, &hookError{errRejected}
		}
	}
	written := b.db.settle(batch)
	if fault == "response lost" {
		return nil, errUnavailable
	}
	return written, nil
}

func (b *settlerFixture) onSettled(list []queue.Settlement) {
	if len(list) == 0 {
		b.t.Errorf("settled got no settlements, want no call")
	}
	for _, s := range list {
		if _, twice := b.results[s.Row.ID]; twice {
			b.t.Errorf("event %d is settled twice", s.Row.ID)
		}
		b.results[s.Row.ID] = s
	}
}

// takeUnwritten returns the outcomes that are still pending after the settler has stopped.
func (b *settlerFixture) takeUnwritten() []queue.Outcome {
	return b.pending.take(nil, math.MaxInt, math.MaxInt)
}

func ids(batch []queue.Outcome) (list []int64) {
	for _, o := range batch {
		list = append(list, o.Row.ID)
	}
	return list
}

// checkResults compares the reported settlements with the added outcomes and with the table.
func (b *settlerFixture) checkResults() {
	for id, s := range b.results {
		event := fmt.Sprint("event ", id)
		want := b.added[id].Result
		if b.poison[id] {
			want = &dispatch.Outcome{Kind: dispatch.Retry, Delay: rejectedRetryDelay}
			wantText(b.t, "error of the rejected "+event, s.Result.Error, "invalid byte sequence")
		}
		expect.Equal(b.t, "outcome of "+event, s.Result.Kind, want.Kind)
		expect.Equal(b.t, "delay of "+event, s.Result.Delay, want.Delay)
		r := b.db[id]
		expect.Equal(b.t, event+" is delivered", r.delivered, want.Kind == dispatch.Delivered)
		expect.Equal(b.t, event+" has one failure", r.retryCount == 1, want.Kind == dispatch.Retry)
		expect.Equal(b.t, event+" is dead", r.dead, want.Kind == dispatch.Dead)
	}
	for id := range b.unwritable {
		expect.Equal(b.t, fmt.Sprint("row of the unwritable event ", id), *b.db[id], progress{})
	}
}
