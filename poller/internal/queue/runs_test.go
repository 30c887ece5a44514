package queue

import (
	"slices"
	"strconv"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func acceptAll(*Row) bool { return true }

func TestGatherShareUsesAllSlots(t *testing.T) {
	for slots := 1; slots <= 6; slots++ {
		for lanes := 1; lanes <= 20; lanes++ {
			b := newLanesFixture(t, withSlots(slots))
			for i := range lanes {
				b.offerAll(int64(100 * i))
			}
			started := 0
			for first := b.Next(); first != nil; first = b.Next() {
				share := len(b.GatherShare(first, 100, acceptAll))
				started += share
				if share < lanes/slots || share > (lanes+slots-1)/slots {
					t.Errorf("one of %d slots has taken %d of %d lanes, want an equal share", slots, share, lanes)
				}
			}
			if started != lanes {
				t.Errorf("%d slots have started %d of %d lanes, want all", slots, started, lanes)
			}
		}
	}
}

func TestSplitLeavesTheSlotToTheRunningHandler(t *testing.T) {
	for hanging := 1; hanging <= 3; hanging++ {
		b := newLanesFixture(t, withSlots(1))
		b.offerAll(100, 101, 200, 201, 300, 301)
		rest := b.Split(b.GatherShare(b.Next(), 6, acceptAll), new(testKey(hanging)))
		b.calls[int64(100*hanging)] = rest[0]
		b.expectStarts()
		b.Split(rest, nil)
		clear(b.calls)

		for range 6 {
			id := b.startOne()
			expect.Equal(t, "Suspect", b.taken[id].Suspect, true, "the events of a split batch run alone")
			if id%100 == 1 && b.taken[id-1] == nil {
				t.Errorf("event %d has started, want %d first", id, id-1)
			}
			b.expectStarts()
			b.end(id, dispatch.Delivered)
			b.settleAs(id, dispatch.Delivered, true)
		}
		b.expectEmpty()
	}
}

// expectBatch starts a batch of up to limit new events, and checks the ids of its runs.
func (b *lanesFixture) expectBatch(limit int, want ...[]int64) []Run {
	b.t.Helper()
	runs := b.Gather(b.taken[b.startOne()], limit, func(r *Row) bool { return r.State == Pending && !r.Owed })
	var got [][]int64
	for _, run := range runs {
		b.calls[run[0].ID] = run
		got = append(got, idsOf(run))
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		b.t.Fatalf("batch = %v, want %v", got, want)
	}
	b.audit()
	return runs
}

func TestGather(t *testing.T) {
	t.Parallel()
	subtest(t, "each lane gets an equal share of the batch", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 200, 201, 202)
		b.expectBatch(5, []int64{100, 101}, []int64{200, 201})
		b.expectStarts()
	})
	subtest(t, "ids below 1 are batched like any other", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(-1, 0)
		b.expectBatch(9, []int64{-1, 0})
		expect.Equal(t, "Suspect", b.taken[-1].Suspect, false, "no batch has failed")
	})
	subtest(t, "a batch uses one slot, and leaves the lanes above its limit", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(2))
		b.offerAll(100, 200, 300, 400)
		b.expectBatch(2, []int64{100}, []int64{200})
		b.expectStarts(300)
	})
	subtest(t, "an event that the caller refuses ends its run, and stays queued", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 102)
		b.offer(owedRow(101, Pending))
		b.offer(owedRow(200, Pending))
		b.expectBatch(9, []int64{100})
		b.expectStarts(200)
	})
	subtest(t, "a lane whose head has become a retry is passed over", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 205, 300)
		b.offer(testRow(200, Due))
		b.expectBatch(9, []int64{100}, []int64{300})
		b.expectStarts(200)
	})
	subtest(t, "each event counts against the rate limit", func(t *testing.T) {
		b := newLanesFixture(t, withOnePerSecond)
		b.offerAll(100, 101, 200)
		b.expectBatch(9, []int64{100})
	})
	subtest(t, "no lane joins after a pause has begun", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200)
		first := b.Next()
		b.Pause(true)
		runs := b.Gather(first, 9, acceptAll)
		expect.Equal(t, "runs", len(runs), 1, "the subscriber is paused")
	})
	subtest(t, "a run that empties its queue requests the deferred events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102, 103)
		b.expectBatch(9, []int64{100, 101, 102})
		b.expectReloads(103)
	})
}

func TestEndOfARun(t *testing.T) {
	t.Parallel()
	subtest(t, "successes reach the settler in order, and only a receipt keeps its own result", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102)
		b.expectBatch(9, []int64{100, 101, 102})
		b.endWith(100, dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true}, *Delivered, *Delivered)
		b.expectOutcomes(100, 101, 102)
		expect.Equal(t, "Receipt", b.outcomes[0].Result.Receipt, true, "the settler must delete the receipt")
		expect.Equal(t, "result is shared", b.outcomes[1].Result == Delivered, true, "the batch's outcomes must not stay in memory")
	})
	subtest(t, "the events after a failure count as not attempted", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102)
		b.expectBatch(9, []int64{100, 101, 102})
		b.endWith(100, *Delivered, dispatch.Outcome{Kind: dispatch.Dead}, *Delivered)
		b.expectOutcomes(100, 101)
		b.expectStarts(102)
		expect.Equal(t, "Suspect", b.taken[102].Suspect, false, "the failure concerned only event 101")
	})
	subtest(t, "a throttled run returns even to a lane that is full again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 102)
		b.expectBatch(9, []int64{100, 101, 102})
		b.offerAll(103, 104, 105)
		b.endWith(100, throttled(0), throttled(0), throttled(0))
		b.deliver(100, 101, 102, 103, 104, 105)
	})
	subtest(t, "a late commit goes before the events that return", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(101, 102)
		b.expectBatch(9, []int64{101, 102})
		b.offerAll(100)
		b.endWith(101, dispatch.Outcome{Kind: dispatch.Dead}, *Delivered)
		b.deliver(100, 102)
	})
	subtest(t, "the failure of a lane that has joined is stored like that of the first", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200)
		b.expectBatch(9, []int64{100}, []int64{200})
		b.endWith(100, unreachable)
		b.endWith(200, unreachable)
		b.expectOutcomes(100, 200)
	})
	subtest(t, "a success within a run shows that the receiver is available", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101, 200, 201, 300, 301)
		for _, run := range b.expectBatch(9, []int64{100, 101}, []int64{200, 201}, []int64{300, 301}) {
			b.endWith(run[0].ID, *Delivered, unreachable)
		}
		b.offerAll(400)
		b.expectStarts(400)
	})
	subtest(t, "each event of a batch that has failed as a whole runs alone once", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.offerAll(100, 101)
		b.expectBatch(9, []int64{100, 101})
		b.offerAll(200)
		failure := dispatch.Outcome{Kind: dispatch.Retry, OfBatch: true}
		b.endWith(100, failure, failure)
		b.expectBatch(9, []int64{200})
		b.endWith(b.startOne(), throttled(0))
		b.deliver(101)
		expect.Equal(t, "Suspect", b.taken[101].Suspect, true, "being throttled does not clear the event")
		b.offer(owedRow(101, Pending))
		b.deliver(101)
		expect.Equal(t, "Suspect", b.taken[101].Suspect, false, "the replayed event has succeeded alone")
	})
	subtest(t, "the events after the suspects share batches again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.endWith(b.startOne(), dispatch.Outcome{Kind: dispatch.Dead, OfBatch: true})
		b.offerAll(200, 101)
		runs := b.expectBatch(9, []int64{200}, []int64{101})
		expect.Equal(t, "Suspect", runs[1][0].Suspect, false, "the event was not in the failed batch")
	})
}

func TestSuspectsUseBoundedMemory(t *testing.T) {
	t.Parallel()
	s := suspects{}
	for i := range maxSuspects + 1 {
		s.add(Run{{Aggregate: Aggregate{Type: strconv.Itoa(i)}}})
	}
	if len(s) > maxSuspects {
		t.Errorf("%d aggregates are remembered, want at most %d", len(s), maxSuspects)
	}
}
