package settle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

var (
	errUnavailable = errors.New("connection refused")
	errRejected    = fmt.Errorf("settle: %w", &pgconn.PgError{Code: "22021", Message: "invalid byte sequence"})
)

// columns holds the columns of events.outbox that an outcome changes.
type columns struct {
	published  bool
	retryCount int32
	state      queue.State
}

// fakeTable is an in-memory events.outbox. Like the real statement, it applies a retry only if
// retry_count is unchanged.
type fakeTable map[int64]*columns

func (db fakeTable) settle(batch []queue.Outcome) []queue.Settlement {
	w := PlanWrites(batch, Rules{Subscribers: []string{"only"}, Columns: true})
	for _, id := range w.Published {
		db[id].published = true
	}
	for i, id := range w.Retries.Ids {
		if r := db[id]; r.retryCount == w.Retries.RetryCounts[i] {
			r.retryCount = w.Retries.NewCounts[i]
			r.state = queue.Waiting
			w.Retried = append(w.Retried, eventsdb.MarkRetryBatchRow{ID: id, NextRetryAt: timestamp(1)})
		}
	}
	for _, id := range w.Dead.Ids {
		db[id].retryCount = deadCount
		db[id].state = queue.Dead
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
		b.db[id+1] = &columns{}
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
		want := b.added[id].Result
		if b.poison[id] {
			if s.Result.Kind != dispatch.Retry || s.Result.Delay != rejectedRetryDelay || !strings.Contains(s.Result.Error, "invalid byte sequence") {
				b.t.Errorf("event %d, which was refused, is settled as %+v", id, s.Result)
			}
		} else if s.Result.Kind != want.Kind || s.Result.Delay != want.Delay {
			b.t.Errorf("event %d is settled as %+v, want %+v", id, s.Result, want)
		}
		r := b.db[id]
		if (s.Result.Kind == dispatch.Delivered) != r.published || (s.Result.Kind == dispatch.Retry) != (r.retryCount == 1) ||
			(s.Result.Kind == dispatch.Dead) != (r.state == queue.Dead) {
			b.t.Errorf("event %d is settled as %s, the row is %+v", id, s.Result.Kind, r)
		}
	}
	for id := range b.unwritable {
		if r := b.db[id]; r.published || r.retryCount != 0 {
			b.t.Errorf("event %d cannot have been written: %+v", id, r)
		}
	}
}

// TestSettlerSettlesEveryOutcomeOnce adds outcomes at random times, while the database has outages,
// loses responses and rejects some rows. The settler is either cancelled early or allowed to
// finish.
func TestSettlerSettlesEveryOutcomeOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			const events = 12
			b := newSettlerFixture(t, events)
			b.delay = time.Duration(rapid.IntRange(0, 19).Draw(t, "ms")) * time.Millisecond
			for range rapid.IntRange(0, 9).Draw(t, "faults") {
				b.faults = append(b.faults, []string{"", "unavailable", "response lost", "response lost"}[rapid.IntRange(0, 3).Draw(t, "fault")])
			}
			for id := int64(1); id <= events; id++ {
				b.poison[id] = rapid.IntRange(0, 3).Draw(t, "poison") == 3
				if rapid.IntRange(0, 15).Draw(t, "stubborn") == 15 {
					b.unwritable[id] = true
				}
			}
			b.start()
			for _, id := range rapid.Permutation([]int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}).Draw(t, "order") {
				b.handle(id, []dispatch.Kind{dispatch.Delivered, dispatch.Delivered, dispatch.Retry, dispatch.Dead}[rapid.IntRange(0, 3).Draw(t, "kind")])
				time.Sleep(time.Duration(rapid.IntRange(0, 29).Draw(t, "ms")) * time.Millisecond)
				synctest.Wait()
			}
			switch {
			case rapid.Bool().Draw(t, "end early"):
				b.cancelAndWait()
			case len(b.unwritable) > 0:
				time.Sleep(time.Minute) // outlasts all faults and their backoff
				synctest.Wait()
				b.cancelAndWait()
				if len(b.results) != events-len(b.unwritable) {
					t.Errorf("%d of %d events are settled, %d of them cannot be", len(b.results), events, len(b.unwritable))
				}
			default:
				b.drainAndWait()
				if len(b.results) != events {
					t.Errorf("%d of %d events are settled", len(b.results), events)
				}
			}
			b.checkResults()
			if b.Unsettled() != events-len(b.results) {
				t.Errorf("%d are left of %d, %d are settled", b.Unsettled(), events, len(b.results))
			}
			for _, o := range b.takeUnwritten() {
				if _, settled := b.results[o.Row.ID]; settled || o.Result.Kind != b.added[o.Row.ID].Result.Kind {
					t.Errorf("left is %+v, added was %+v, settled: %t", o.Result, b.added[o.Row.ID].Result, settled)
				}
			}
		})
	})
}

func TestSettler(t *testing.T) {
	t.Parallel()
	run := func(name string, test func(*testing.T, *settlerFixture)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				test(t, newSettlerFixture(t, 100))
			})
		})
	}
	run("the first outcome is written at once, and later ones in a single batch", func(t *testing.T, b *settlerFixture) {
		b.delay = time.Second
		b.start()
		for id := int64(100); id > 0; id-- {
			b.handle(id, dispatch.Delivered)
			if id == 100 {
				synctest.Wait()
			}
		}
		time.Sleep(2500 * time.Millisecond)
		synctest.Wait()
		if b.writes != 2 || len(b.results) != 100 {
			t.Errorf("%d writes, %d events settled", b.writes, len(b.results))
		}
		b.drainAndWait()
	})
	run("events that arrive one by one linger for the minimum time", func(t *testing.T, b *settlerFixture) {
		b.start()
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
			time.Sleep(minLinger)
			synctest.Wait()
			if b.Unsettled() != 0 {
				t.Errorf("event %d waits longer", id+1)
			}
		}
		b.drainAndWait()
	})
	for name, add := range map[string]func(b *settlerFixture){
		"a failure": func(b *settlerFixture) { b.handle(2, dispatch.Retry) },
		"the success of a retry": func(b *settlerFixture) {
			b.db[2].state = queue.Due
			b.handle(2, dispatch.Delivered)
		},
		"the last of a large batch": func(b *settlerFixture) {
			for id := range int64(fullBatch.Outcomes) {
				b.handle(id+2, dispatch.Delivered)
			}
		},
		"for a large event": func(b *settlerFixture) {
			b.Add(queue.Outcome{Row: &queue.Row{ID: 2, Payload: make([]byte, fullBatch.Bytes)}, Result: queue.Delivered})
		},
	} {
		run("an outcome does not wait if it is "+name, func(t *testing.T, b *settlerFixture) {
			b.start()
			b.handle(1, dispatch.Delivered)
			synctest.Wait()
			began := time.Now()
			add(b)
			synctest.Wait()
			if b.Unsettled() != 0 || time.Since(began) != 0 {
				t.Errorf("%d are left after %s", b.Unsettled(), time.Since(began))
			}
			b.drainAndWait()
		})
	}
	run("an outcome counts as unsettled during its write", func(t *testing.T, b *settlerFixture) {
		b.delay = time.Second
		b.start()
		b.handle(1, dispatch.Delivered)
		synctest.Wait()
		if b.Unsettled() != 1 {
			t.Errorf("left %d", b.Unsettled())
		}
		b.drainAndWait()
		if b.Unsettled() != 0 {
			t.Errorf("left %d in the end", b.Unsettled())
		}
	})
	run("an outage and its recovery are each logged once", func(t *testing.T, b *settlerFixture) {
		b.faults = slices.Repeat([]string{"unavailable"}, 5)
		b.start()
		b.handle(1, dispatch.Delivered)
		time.Sleep(time.Minute)
		synctest.Wait()
		b.handle(2, dispatch.Delivered)
		b.drainAndWait()
		log := b.log.String()
		if strings.Count(log, "settle_failing") != 1 || strings.Count(log, "settle_recovered") != 1 {
			t.Error(log)
		}
	})
	run("outcomes accumulate during an outage, and are written together afterwards", func(t *testing.T, b *settlerFixture) {
		b.faults = slices.Repeat([]string{"unavailable"}, 6)
		b.start()
		b.handle(2, dispatch.Delivered)
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		b.handle(1, dispatch.Delivered)
		if b.Unsettled() != 2 {
			t.Errorf("left %d", b.Unsettled())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if b.writes != 7 || len(b.results) != 2 {
			t.Errorf("%d writes, %d events settled", b.writes, len(b.results))
		}
		b.drainAndWait()
	})
	run("only the rejected outcome becomes a retry", func(t *testing.T, b *settlerFixture) {
		b.delay = time.Second
		b.poison[42] = true
		b.start()
		b.handle(1, dispatch.Delivered)
		synctest.Wait()
		for id := int64(2); id <= 100; id++ {
			b.handle(id, dispatch.Delivered)
		}
		b.drainAndWait()
		b.checkResults()
		if len(b.results) != 100 || b.writes > 20 {
			t.Errorf("%d events settled with %d writes", len(b.results), b.writes)
		}
		if n := strings.Count(b.log.String(), "settle_refused"); n != 1 {
			t.Errorf("logged %d times", n)
		}
	})
	run("an unwritable event delays no other, and is logged once", func(t *testing.T, b *settlerFixture) {
		b.unwritable[1] = true
		b.start()
		b.handle(1, dispatch.Dead)
		time.Sleep(10 * time.Second)
		b.handle(2, dispatch.Delivered)
		synctest.Wait()
		if _, settled := b.results[2]; !settled {
			t.Error("event 2 is not settled")
		}
		b.cancelAndWait()
		if log := b.log.String(); strings.Count(log, "\n") != 1 || !strings.Contains(log, "settle_failing") || !strings.Contains(log, "event 1:") {
			t.Error(log)
		}
		if b.Unsettled() != 1 {
			t.Errorf("left %d", b.Unsettled())
		}
	})
	run("an outcome that the hook rejects stays pending, and delays no other", func(t *testing.T, b *settlerFixture) {
		b.hookFailsFor.Store(7)
		b.delay = time.Second
		b.start()
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if r := b.db[7]; len(b.results) != 9 || r.published || r.retryCount != 0 || b.Unsettled() != 1 || !strings.Contains(b.Failure(), "invalid byte sequence") {
			t.Errorf("%d are settled, %d left, event 7 is %+v, failing: %s", len(b.results), b.Unsettled(), r, b.Failure())
		}
		b.hookFailsFor.Store(0)
		b.drainAndWait()
		b.checkResults()
		if len(b.results) != 10 || b.Failure() != "" {
			t.Errorf("%d are settled, failing: %s", len(b.results), b.Failure())
		}
	})
	run("a batch is not bisected if the hook fails for every event", func(t *testing.T, b *settlerFixture) {
		missing := &hookError{&pgconn.PgError{Code: "42P01", Message: "no such table"}}
		b.write = func(context.Context, []queue.Outcome) ([]queue.Settlement, error) {
			b.writes++
			return nil, missing
		}
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
		}
		b.start()
		synctest.Wait()
		if !strings.Contains(b.Failure(), "the audit or OnPublished failed") {
			t.Errorf("the failure does not name the hook: %s", b.Failure())
		}
		b.cancelAndWait()
		if b.writes != 1 || b.Unsettled() != 10 {
			t.Errorf("%d writes, %d left", b.writes, b.Unsettled())
		}
	})
	run("unwritten outcomes stay pending after cancellation", func(t *testing.T, b *settlerFixture) {
		b.faults = slices.Repeat([]string{"unavailable"}, 1000)
		b.start()
		for id := range int64(5) {
			b.handle(id+1, dispatch.Dead)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		b.cancelAndWait()
		left := ids(b.takeUnwritten())
		slices.Sort(left)
		if !slices.Equal(left, []int64{1, 2, 3, 4, 5}) || len(b.results) != 0 {
			t.Errorf("left %v, settled %v", left, slices.Collect(maps.Keys(b.results)))
		}
	})
	run("a drain returns immediately if nothing is pending", func(_ *testing.T, b *settlerFixture) {
		b.start()
		b.drainAndWait()
	})
}

var fullBatch = Batch{Outcomes: 64, Bytes: 1 << 20}
