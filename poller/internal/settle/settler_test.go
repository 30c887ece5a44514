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
	errAway    = errors.New("connection refused")
	errRefused = fmt.Errorf("settle: %w", &pgconn.PgError{Code: "22021", Message: "invalid byte sequence"})
)

// columns is what a lone subscriber writes about an event.
type columns struct {
	published  bool
	retryCount int32
	state      queue.State
}

// rowsInMemory has the guards of the statements that write those columns.
type rowsInMemory map[int64]*columns

func (db rowsInMemory) settle(batch []queue.Outcome) []queue.Settlement {
	w := SortOut(batch, Rules{Subscribers: []string{"only"}, Columns: true})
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

// settlerBench is a settler whose database is in memory, in the time of a synctest bubble.
type settlerBench struct {
	*Settler
	t        rapid.TB
	db       rowsInMemory
	log      bytes.Buffer
	added    map[int64]queue.Outcome
	results  map[int64]queue.Settlement
	stop     context.CancelFunc
	drain    chan struct{}
	finished chan struct{}

	delay    time.Duration  // of a write
	faults   []string       // of the next writes: "", away, unknown
	poison   map[int64]bool // outcomes that the database refuses; it takes a retry instead
	stubborn map[int64]bool // events of which the database takes nothing
	unhooked atomic.Int64   // the event that the hook does not let be published
	writes   int
}

func newSettlerBench(t rapid.TB, events int) *settlerBench {
	b := &settlerBench{
		t: t, db: rowsInMemory{}, added: map[int64]queue.Outcome{}, results: map[int64]queue.Settlement{},
		drain: make(chan struct{}), finished: make(chan struct{}), poison: map[int64]bool{}, stubborn: map[int64]bool{},
	}
	for id := range int64(events) {
		b.db[id+1] = &columns{}
	}
	b.Settler = New(b.writeBatch, b.take, fullBatch, zerolog.New(&b.log))
	return b
}

func (b *settlerBench) start() {
	ctx, stop := context.WithCancel(context.Background())
	b.stop = stop
	go func() {
		defer close(b.finished)
		b.Run(ctx, b.drain)
	}()
}

// end ends the settler's context and waits for it.
func (b *settlerBench) end() {
	b.stop()
	<-b.finished
}

// complete lets the settler write all it has.
func (b *settlerBench) complete() {
	close(b.drain)
	<-b.finished
	b.stop()
}

func (b *settlerBench) handle(id int64, kind dispatch.Kind) {
	o := queue.Outcome{Row: &queue.Row{ID: id, State: b.db[id].state}, Result: &dispatch.Outcome{Kind: kind, Delay: time.Hour}}
	b.added[id] = o
	b.Add(o)
}

func (b *settlerBench) writeBatch(ctx context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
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
	if fault == "away" {
		return nil, errAway
	}
	for _, o := range batch {
		if b.stubborn[o.Row.ID] || (b.poison[o.Row.ID] && !strings.Contains(o.Result.Error, "could not be written")) {
			return nil, errRefused
		}
	}
	for _, o := range batch {
		if b.unhooked.Load() == o.Row.ID && o.Result.Kind == dispatch.Delivered {
			return nil, &hookError{errRefused}
		}
	}
	written := b.db.settle(batch)
	if fault == "unknown" {
		return nil, errAway
	}
	return written, nil
}

func (b *settlerBench) take(list []queue.Settlement) {
	for _, s := range list {
		if _, twice := b.results[s.Row.ID]; twice {
			b.t.Errorf("event %d is settled twice", s.Row.ID)
		}
		b.results[s.Row.ID] = s
	}
}

// left returns the outcomes that a settler has not written when it has ended.
func (b *settlerBench) left() []queue.Outcome { return b.pending.take(nil, math.MaxInt, math.MaxInt) }

func ids(batch []queue.Outcome) (list []int64) {
	for _, o := range batch {
		list = append(list, o.Row.ID)
	}
	return list
}

// checkResults compares what was reported as settled with what was handled and with the database.
func (b *settlerBench) checkResults() {
	for id, s := range b.results {
		want := b.added[id].Result
		if b.poison[id] {
			if s.Result.Kind != dispatch.Retry || s.Result.Delay != offenderDelay || !strings.Contains(s.Result.Error, "invalid byte sequence") {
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
	for id := range b.stubborn {
		if r := b.db[id]; r.published || r.retryCount != 0 {
			b.t.Errorf("event %d cannot have been written: %+v", id, r)
		}
	}
}

// TestSettlerSettlesEveryOutcomeOnce adds outcomes at random times to a settler whose database is
// away, loses answers, and refuses some of them, and ends it before or after it is through.
func TestSettlerSettlesEveryOutcomeOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			const events = 12
			b := newSettlerBench(t, events)
			b.delay = time.Duration(rapid.IntRange(0, 19).Draw(t, "ms")) * time.Millisecond
			for range rapid.IntRange(0, 9).Draw(t, "faults") {
				b.faults = append(b.faults, []string{"", "away", "unknown", "unknown"}[rapid.IntRange(0, 3).Draw(t, "fault")])
			}
			for id := int64(1); id <= events; id++ {
				b.poison[id] = rapid.IntRange(0, 3).Draw(t, "poison") == 3
				if rapid.IntRange(0, 15).Draw(t, "stubborn") == 15 {
					b.stubborn[id] = true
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
				b.end()
			case len(b.stubborn) > 0:
				time.Sleep(time.Minute) // longer than all faults and pauses
				synctest.Wait()
				b.end()
				if len(b.results) != events-len(b.stubborn) {
					t.Errorf("%d of %d events are settled, %d of them cannot be", len(b.results), events, len(b.stubborn))
				}
			default:
				b.complete()
				if len(b.results) != events {
					t.Errorf("%d of %d events are settled", len(b.results), events)
				}
			}
			b.checkResults()
			if b.Left() != events-len(b.results) {
				t.Errorf("%d are left of %d, %d are settled", b.Left(), events, len(b.results))
			}
			for _, o := range b.left() {
				if _, settled := b.results[o.Row.ID]; settled || o.Result.Kind != b.added[o.Row.ID].Result.Kind {
					t.Errorf("left is %+v, added was %+v, settled: %t", o.Result, b.added[o.Row.ID].Result, settled)
				}
			}
		})
	})
}

func TestSettler(t *testing.T) {
	t.Parallel()
	run := func(name string, test func(*testing.T, *settlerBench)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				test(t, newSettlerBench(t, 100))
			})
		})
	}
	run("the first outcome is written at once, and what comes meanwhile in one write", func(t *testing.T, b *settlerBench) {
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
		b.complete()
	})
	run("an event that waits for the one before it is written after the shortest wait", func(t *testing.T, b *settlerBench) {
		b.start()
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
			time.Sleep(gatherLeast)
			synctest.Wait()
			if b.Left() != 0 {
				t.Errorf("event %d waits longer", id+1)
			}
		}
		b.complete()
	})
	for name, add := range map[string]func(b *settlerBench){
		"a failure":       func(b *settlerBench) { b.handle(2, dispatch.Retry) },
		"that of a retry": func(b *settlerBench) { b.db[2].state = queue.Due; b.handle(2, dispatch.Delivered) },
		"the last of a large batch": func(b *settlerBench) {
			for id := range int64(fullBatch.Outcomes) {
				b.handle(id+2, dispatch.Delivered)
			}
		},
		"of a large event": func(b *settlerBench) {
			b.Add(queue.Outcome{Row: &queue.Row{ID: 2, Payload: make([]byte, fullBatch.Bytes)}, Result: queue.Delivered})
		},
	} {
		run("an outcome does not wait if it is "+name, func(t *testing.T, b *settlerBench) {
			b.start()
			b.handle(1, dispatch.Delivered)
			synctest.Wait()
			began := time.Now()
			add(b)
			synctest.Wait()
			if b.Left() != 0 || time.Since(began) != 0 {
				t.Errorf("%d are left after %s", b.Left(), time.Since(began))
			}
			b.complete()
		})
	}
	run("what is being written is not settled yet", func(t *testing.T, b *settlerBench) {
		b.delay = time.Second
		b.start()
		b.handle(1, dispatch.Delivered)
		synctest.Wait()
		if b.Left() != 1 {
			t.Errorf("left %d", b.Left())
		}
		b.complete()
		if b.Left() != 0 {
			t.Errorf("left %d in the end", b.Left())
		}
	})
	run("an outage is logged once, and its end", func(t *testing.T, b *settlerBench) {
		b.faults = slices.Repeat([]string{"away"}, 5)
		b.start()
		b.handle(1, dispatch.Delivered)
		time.Sleep(time.Minute)
		synctest.Wait()
		b.handle(2, dispatch.Delivered)
		b.complete()
		log := b.log.String()
		if strings.Count(log, "settle_failing") != 1 || strings.Count(log, "settle_recovered") != 1 {
			t.Error(log)
		}
	})
	run("what comes during an outage is counted as left and written with the rest after it", func(t *testing.T, b *settlerBench) {
		b.faults = slices.Repeat([]string{"away"}, 6)
		b.start()
		b.handle(2, dispatch.Delivered)
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		b.handle(1, dispatch.Delivered)
		if b.Left() != 2 {
			t.Errorf("left %d", b.Left())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if b.writes != 7 || len(b.results) != 2 {
			t.Errorf("%d writes, %d events settled", b.writes, len(b.results))
		}
		b.complete()
	})
	run("the offender alone becomes a retry", func(t *testing.T, b *settlerBench) {
		b.delay = time.Second
		b.poison[42] = true
		b.start()
		b.handle(1, dispatch.Delivered)
		synctest.Wait()
		for id := int64(2); id <= 100; id++ {
			b.handle(id, dispatch.Delivered)
		}
		b.complete()
		b.checkResults()
		if len(b.results) != 100 || b.writes > 20 {
			t.Errorf("%d events settled with %d writes", len(b.results), b.writes)
		}
		if n := strings.Count(b.log.String(), "settle_refused"); n != 1 {
			t.Errorf("logged %d times", n)
		}
	})
	run("an event of which the database takes nothing holds up no other, and is logged once", func(t *testing.T, b *settlerBench) {
		b.stubborn[1] = true
		b.start()
		b.handle(1, dispatch.Dead)
		time.Sleep(10 * time.Second)
		b.handle(2, dispatch.Delivered)
		synctest.Wait()
		if _, settled := b.results[2]; !settled {
			t.Error("event 2 is not settled")
		}
		b.end()
		if log := b.log.String(); strings.Count(log, "\n") != 1 || !strings.Contains(log, "settle_failing") || !strings.Contains(log, "event 1:") {
			t.Error(log)
		}
		if b.Left() != 1 {
			t.Errorf("left %d", b.Left())
		}
	})
	run("an event that the hook refuses waits as it is, and holds up no other", func(t *testing.T, b *settlerBench) {
		b.unhooked.Store(7)
		b.delay = time.Second
		b.start()
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if r := b.db[7]; len(b.results) != 9 || r.published || r.retryCount != 0 || b.Left() != 1 || !strings.Contains(b.Failure(), "invalid byte sequence") {
			t.Errorf("%d are settled, %d left, event 7 is %+v, failing: %s", len(b.results), b.Left(), r, b.Failure())
		}
		b.unhooked.Store(0)
		b.complete()
		b.checkResults()
		if len(b.results) != 10 || b.Failure() != "" {
			t.Errorf("%d are settled, failing: %s", len(b.results), b.Failure())
		}
	})
	run("a hook that fails for all is asked once for all of them", func(t *testing.T, b *settlerBench) {
		missing := &hookError{&pgconn.PgError{Code: "42P01", Message: "no such table"}}
		b.write = func(context.Context, []queue.Outcome) ([]queue.Settlement, error) { b.writes++; return nil, missing }
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
		}
		b.start()
		synctest.Wait()
		if !strings.Contains(b.Failure(), "the audit or OnPublished failed") {
			t.Errorf("the failure does not name the hook: %s", b.Failure())
		}
		b.end()
		if b.writes != 1 || b.Left() != 10 {
			t.Errorf("%d writes, %d left", b.writes, b.Left())
		}
	})
	run("what could not be written when it ends is left, as it was", func(t *testing.T, b *settlerBench) {
		b.faults = slices.Repeat([]string{"away"}, 1000)
		b.start()
		for id := range int64(5) {
			b.handle(id+1, dispatch.Dead)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		b.end()
		left := ids(b.left())
		slices.Sort(left)
		if !slices.Equal(left, []int64{1, 2, 3, 4, 5}) || len(b.results) != 0 {
			t.Errorf("left %v, settled %v", left, slices.Collect(maps.Keys(b.results)))
		}
	})
	run("it ends at once where there is nothing to write", func(_ *testing.T, b *settlerBench) {
		b.start()
		b.complete()
	})
}

var fullBatch = Batch{Outcomes: 64, Bytes: 1 << 20}
