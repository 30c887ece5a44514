package queue

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func subscribersOf(indexes ...int) Subscribers {
	s := NewSubscribers(slices.Max(indexes) + 1)
	for _, i := range indexes {
		s.Add(i)
	}
	return s
}

func TestSkip(t *testing.T) {
	t.Parallel()
	subtest(t, "subscribers share one outcome, which uses the capacity of each until it is settled", func(t *testing.T) {
		s, subs := newSet(t, 4)
		r := unwantedRow(100, Pending)
		fresh := s.Skip(r, subscribersOf(1, 2))
		expect.Equal(t, "fresh", fresh, true, "the event was not in flight")
		subs[1].expectOutcomes(100)
		subs[2].expectOutcomes()
		expect.Equal(t, "Subscriber", r.Subscriber, 1, "the first subscriber owns the row")
		expect.List(t, "AlsoSkippedBy", slices.Collect(r.AlsoSkippedBy.All()), []int{2}, "the outcome sets that bit too")

		expectUse := func(rows []int, why string) {
			t.Helper()
			for i, n := range rows {
				subs[i].expectCapacity(subs[i].Limits().Rows - n)
				_, bytes := subs[i].Capacity()
				expect.Equal(t, fmt.Sprint("bytes used by subscriber ", i), subs[i].Limits().Bytes-bytes, n*rowBytes, why)
				expect.Equal(t, fmt.Sprint("covered for subscriber ", i), s.Covers(i, testKey(1), 100), n == 1, why)
			}
		}
		expectUse([]int{0, 1, 1, 0}, "the subscribers 1 and 2 skip the event")
		settleAll(s, subs...)
		expectUse([]int{0, 0, 0, 0}, "the skip is settled")
	})
	subtest(t, "an event in flight is skipped again only for further subscribers", func(t *testing.T) {
		s, subs := newSet(t, 3)
		s.Skip(unwantedRow(100, Pending), subscribersOf(0, 1))
		fresh := s.Skip(unwantedRow(100, Pending), subscribersOf(0, 1))
		expect.Equal(t, "fresh", fresh, false, "the event is in flight for both subscribers")
		s.Skip(unwantedRow(100, Pending), subscribersOf(0, 1, 2))
		subs[0].expectOutcomes(100)
		subs[1].expectOutcomes()
		subs[2].expectOutcomes(100)
	})
	subtest(t, "the settlement of a skip from a replaced set frees nothing", func(t *testing.T) {
		old, oldSubs := newSet(t, 2)
		old.Skip(unwantedRow(100, Pending), subscribersOf(0, 1))
		s, subs := newSet(t, 2)
		settleAll(s, oldSubs...)
		subs[1].expectCapacity(subs[1].Limits().Rows)
	})
	subtest(t, "a reload skips an unwanted event, which then delays nothing", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offer(unwantedRow(100, Pending))
		b.offerAll(200)
		b.expectOutcomes(100)
		expect.List(t, "busy aggregates", slices.Collect(maps.Keys(b.BusyAggregates())), []uuid.UUID{testKey(2).ID}, "no handler gets event 100")
		b.deliver(200)
		b.settleAs(100, dispatch.Delivered, false) // The bit was set already.
		b.expectEmpty()
	})
	subtest(t, "an unwanted retry or replay takes its turn in the lane", func(t *testing.T) {
		b := newLanesFixture(t)
		replay := unwantedRow(100, Pending)
		replay.Owed = true
		b.offer(replay)
		b.offer(unwantedRow(200, Due))
		b.expectStarts(100, 200)
	})
}

func TestSubscribers(t *testing.T) {
	t.Parallel()
	want := []int{0, 63, 64, 127}
	s := subscribersOf(want...)
	expect.List(t, "indexes", slices.Collect(s.All()), want, "those were added")
	expect.Equal(t, "Len", s.Len(), len(want), "four indexes were added")
	for i := range 200 {
		expect.Equal(t, fmt.Sprintf("Has(%d)", i), s.Has(i), slices.Contains(want, i), "only added indexes are members")
	}
}
