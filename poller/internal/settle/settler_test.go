package settle

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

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
			faults := []string{"", "unavailable", "response lost", "response lost"}
			kinds := []dispatch.Kind{dispatch.Delivered, dispatch.Delivered, dispatch.Retry, dispatch.Dead}
			for range rapid.IntRange(0, 9).Draw(t, "faults") {
				b.faults = append(b.faults, faults[rapid.IntRange(0, 3).Draw(t, "fault")])
			}
			for id := int64(1); id <= events; id++ {
				b.poison[id] = rapid.IntRange(0, 3).Draw(t, "poison") == 3
				if rapid.IntRange(0, 15).Draw(t, "stubborn") == 15 {
					b.unwritable[id] = true
				}
			}
			b.start()
			for _, id := range rapid.Permutation([]int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}).Draw(t, "order") {
				b.handle(id, kinds[rapid.IntRange(0, 3).Draw(t, "kind")])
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
				expect.Equal(t, "settled events", len(b.results), events-len(b.unwritable))
			default:
				b.drainAndWait()
				expect.Equal(t, "settled events after a drain", len(b.results), events)
			}
			b.checkResults()
			expect.Equal(t, "unsettled outcomes", b.Unsettled(), events-len(b.results))
			for _, o := range b.takeUnwritten() {
				_, settled := b.results[o.Row.ID]
				expect.Equal(t, fmt.Sprintf("the pending event %d is settled", o.Row.ID), settled, false)
				expect.Equal(t, fmt.Sprint("pending outcome of event ", o.Row.ID), o.Result.Kind, b.added[o.Row.ID].Result.Kind)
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
		expect.Equal(t, "writes", b.writes, 2)
		expect.Equal(t, "settled events", len(b.results), 100)
		b.drainAndWait()
	})
	run("events that arrive one by one linger for the minimum time", func(t *testing.T, b *settlerFixture) {
		b.start()
		for id := range int64(10) {
			b.handle(id+1, dispatch.Delivered)
			time.Sleep(minLinger)
			synctest.Wait()
			expect.Equal(t, "unsettled outcomes", b.Unsettled(), 0)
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
			add(b)
			synctest.Wait()
			expect.Equal(t, "unsettled outcomes", b.Unsettled(), 0)
			b.drainAndWait()
		})
	}
	run("an outcome counts as unsettled during its write", func(t *testing.T, b *settlerFixture) {
		b.delay = time.Second
		b.start()
		b.handle(1, dispatch.Delivered)
		synctest.Wait()
		expect.Equal(t, "unsettled outcomes", b.Unsettled(), 1)
		b.drainAndWait()
		expect.Equal(t, "unsettled outcomes after the write", b.Unsettled(), 0)
	})
	run("an outage and its recovery are each logged once", func(t *testing.T, b *settlerFixture) {
		b.faults = slices.Repeat([]string{"unavailable"}, 5)
		b.start()
		b.handle(1, dispatch.Delivered)
		time.Sleep(time.Minute)
		synctest.Wait()
		b.handle(2, dispatch.Delivered)
		b.drainAndWait()
		expect.Items(t, "log", logEvents(&b.log), "settle_failing", "settle_recovered")
	})
	run("outcomes accumulate during an outage, and are written together afterwards", func(t *testing.T, b *settlerFixture) {
		b.faults = slices.Repeat([]string{"unavailable"}, 6)
		b.start()
		b.handle(2, dispatch.Delivered)
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		b.handle(1, dispatch.Delivered)
		expect.Equal(t, "unsettled outcomes during the outage", b.Unsettled(), 2)
		time.Sleep(time.Minute)
		synctest.Wait()
		expect.Equal(t, "writes", b.writes, 7)
		expect.Equal(t, "settled events", len(b.results), 2)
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
		expect.Equal(t, "settled events", len(b.results), 100)
		if b.writes > 20 {
			t.Errorf("writes = %d, want at most 20: the batch is bisected", b.writes)
		}
		expect.Items(t, "log", logEvents(&b.log), "settle_refused")
	})
	run("an unwritable event delays no other, and is logged once", func(t *testing.T, b *settlerFixture) {
		b.unwritable[1] = true
		b.start()
		b.handle(1, dispatch.Dead)
		time.Sleep(10 * time.Second)
		b.handle(2, dispatch.Delivered)
		synctest.Wait()
		expect.Items(t, "settled events", slices.Sorted(maps.Keys(b.results)), 2)
		b.cancelAndWait()
		expect.Equal(t, "lines in the log", strings.Count(b.log.String(), "\n"), 1)
		expect.Items(t, "log", logEvents(&b.log), "settle_failing")
		wantText(t, "log", b.log.String(), "event 1:")
		expect.Equal(t, "unsettled outcomes", b.Unsettled(), 1)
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
		expect.Equal(t, "settled events", len(b.results), 9)
		expect.Equal(t, "row of the rejected event", *b.db[7], progress{})
		expect.Equal(t, "unsettled outcomes", b.Unsettled(), 1)
		wantText(t, "failure", b.Failure(), "invalid byte sequence")
		b.hookFailsFor.Store(0)
		b.drainAndWait()
		b.checkResults()
		expect.Equal(t, "settled events once the hook works", len(b.results), 10)
		expect.Equal(t, "failure once the hook works", b.Failure(), "")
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
		wantText(t, "failure", b.Failure(), "the audit or OnPublished failed")
		b.cancelAndWait()
		expect.Equal(t, "writes", b.writes, 1)
		expect.Equal(t, "unsettled outcomes", b.Unsettled(), 10)
	})
	run("only a locked event's outcome is written again, and it delays no other", func(t *testing.T, b *settlerFixture) {
		var writes []string
		b.write = func(_ context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
			writes = append(writes, fmt.Sprint(ids(batch)))
			return b.db.settle(batch[1:]), errLocked
		}
		b.handle(1, dispatch.Delivered)
		b.handle(2, dispatch.Delivered)
		b.start()
		synctest.Wait()
		b.handle(3, dispatch.Delivered)
		synctest.Wait()
		b.cancelAndWait()
		expect.Items(t, "writes", writes, "[1 2]", "[1 3]")
		expect.Items(t, "unwritten outcomes", ids(b.takeUnwritten()), 1)
	})
	run("a rejection in the second half of a batch is reported", func(t *testing.T, b *settlerFixture) {
		b.hookFailsFor.Store(2)
		b.handle(1, dispatch.Delivered)
		b.handle(2, dispatch.Delivered)
		b.start()
		synctest.Wait()
		b.cancelAndWait()
		wantError(t, b.Err(), errRejected)
	})
	for half, faults := range map[string][]string{"first": {"", "unavailable"}, "second": {"", "", "unavailable"}} {
		run("an outage in the "+half+" half of a rejected batch ends the attempt", func(t *testing.T, b *settlerFixture) {
			b.faults = faults
			b.hookFailsFor.Store(1)
			b.handle(1, dispatch.Delivered)
			b.handle(2, dispatch.Delivered)
			b.start()
			synctest.Wait()
			b.cancelAndWait()
			wantError(t, b.Err(), errUnavailable)
			expect.Equal(t, "writes", b.writes, len(faults))
			expect.Items(t, "unwritten outcomes", ids(b.takeUnwritten()), 1, 2)
		})
	}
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
		expect.Items(t, "unwritten outcomes", left, 1, 2, 3, 4, 5)
		expect.Equal(t, "settled events", len(b.results), 0)
	})
	run("a drain returns immediately if nothing is pending", func(_ *testing.T, b *settlerFixture) {
		b.start()
		b.drainAndWait()
	})
}
