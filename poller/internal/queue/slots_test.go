package queue

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
)

func TestSlots(t *testing.T) {
	t.Parallel()
	subtest(t, "an event that a shutdown interrupted is no longer in flight", func(t *testing.T) {
		for _, s := range []State{Pending, Due} {
			b := newLanesFixture(t)
			b.offer(testRow(100, s))
			b.expectStarts(100)
			b.end(100, dispatch.Untouched)
			b.expectEmpty()
		}
	})
	subtest(t, "nothing starts during a pause", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.Pause(true)
		b.expectStarts()
		b.Pause(false)
		b.expectStarts(100)
	})
	subtest(t, "nothing starts while too many expensive outcomes are unsettled", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(1), withUnsettled(2))
		b.offerAll(100, 200, 300, 400)
		for _, kind := range []dispatch.Kind{dispatch.Retry, dispatch.Delivered, dispatch.Dead} {
			b.end(b.startOne(), kind)
		}
		b.expectStarts()
		b.settleAs(200, dispatch.Delivered, true)
		b.expectStarts()
		b.settleAs(100, dispatch.Retry, true)
		b.expectStarts(400)

		b.settleAs(100, dispatch.Retry, true) // A repeated settlement frees nothing.
		b.end(400, dispatch.Dead)
		b.offerAll(500)
		b.expectStarts()
	})
	subtest(t, "the limit on batches leaves the other slots to retries", func(t *testing.T) {
		b := newLanesFixture(t, withBatches(1))
		b.offer(testRow(300, Due))
		b.expectStarts(300)
		b.offerAll(100, 200)
		b.offer(testRow(400, Due))
		b.expectStarts(100, 400)
	})
	subtest(t, "retries get every second pick up to a quarter of the slots, and then every fourth", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(8))
		b.offerAll(100, 200, 300, 400, 500, 600)
		for id := int64(1100); id <= 1400; id += 100 {
			b.offer(testRow(id, Due))
		}
		b.expectStarts(100, 1100, 200, 1200, 300, 400, 500, 1300)
	})
	subtest(t, "other lanes go on while a failure is being logged", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 200)
		failure := Outcome{b.taken[b.startOne()], &dispatch.Outcome{Kind: dispatch.Dead}}
		b.End(failure, func(dispatch.Outcome) { b.expectStarts(200) })
		b.expectOutcomes(100)
	})
}

func TestLanesShareSlots(t *testing.T) {
	t.Parallel()
	offerMany := func(b *lanesFixture, s State, from, n int64) {
		for i := range n {
			b.offer(testRow((from+i)*100, s))
		}
	}
	t.Run("retries have at most half the slots", func(t *testing.T) {
		t.Parallel()
		for concurrency, want := range map[int]int{1: 1, 2: 1, 3: 1, 8: 4} {
			b := newLanesFixture(t, withSlots(concurrency))
			offerMany(b, Due, 1, 20)
			if n := b.Startable(); n != want {
				t.Errorf("Startable = %d with %d slots, want %d", n, concurrency, want)
			}
			n := 0
			for b.Next() != nil {
				n++
			}
			if n != want {
				t.Errorf("%d retries run in %d slots, want %d", n, concurrency, want)
			}
		}
	})
	t.Run("new events can use all slots", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, withSlots(8))
		offerMany(b, Pending, 1, 20)
		for range 8 {
			if b.Next() == nil {
				t.Fatal("a slot stays idle")
			}
		}
	})
	t.Run("a retry that comes before the head of a ready lane counts as a retry", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, withSlots(2))
		b.offerAll(105, 205)
		b.offer(testRow(101, Due))
		b.offer(testRow(201, Due))
		b.expectStarts(101)
	})
	t.Run("an event that comes before the retry of a ready lane counts as new", func(t *testing.T) {
		t.Parallel()
		b := newLanesFixture(t, withSlots(2))
		b.offer(testRow(105, Due))
		b.offer(testRow(205, Due))
		b.offerAll(101, 201)
		b.expectStarts(101, 201)
	})
}

// TestLanesStarveNobody keeps both new events and retries waiting, and finishes handlers in random
// order. Any four consecutive picks must include both kinds, unless retries already use their half
// of the slots.
func TestLanesStarveNobody(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		concurrency := rapid.SampledFrom([]int{1, 2, 3, 4, 8, 16}).Draw(t, "concurrency")
		ls := New(Limits{Concurrency: concurrency, LaneCap: 1, Rows: 1000, Bytes: math.MaxInt, BlockOnFailure: true, Now: time.Now}, ignore)
		var running []*Row
		var id int64
		var freshStreak, retryStreak int // consecutive picks of each kind
		for range 100 {
			for ls.fresh.len() < 2 || ls.retries.len() < 2 {
				for _, s := range []State{Pending, Due} {
					id += 100
					ls.offer(&Row{ID: id, Aggregate: Aggregate{Type: fmt.Sprint(id)}, State: s})
				}
			}
			for range rapid.IntRange(0, 2).Draw(t, "ends") {
				if len(running) > 0 {
					i := rapid.IntRange(0, len(running)-1).Draw(t, "which")
					ls.End(Outcome{Row: running[i], Result: Delivered}, nil)
					running = slices.Delete(running, i, i+1)
				}
			}
			retriesAtLimit := ls.retrying == max(1, concurrency/2)
			r := ls.Next()
			switch {
			case r == nil && len(running) < concurrency:
				t.Fatalf("%d of %d slots are idle", concurrency-len(running), concurrency)
			case r == nil:
				continue
			case r.State == Due:
				freshStreak = 0
				retryStreak++
			case retriesAtLimit:
				retryStreak = 0
			default:
				freshStreak++
				retryStreak = 0
			}
			running = append(running, r)
			if freshStreak > 3 || retryStreak > 3 {
				t.Fatalf("%d new events or %d retries in a row, want at most 3", freshStreak, retryStreak)
			}
		}
	})
}
