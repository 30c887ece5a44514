package queue

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestHeadOfLineBlocking(t *testing.T) {
	t.Parallel()
	// The database may hold further owed events of the aggregate, which must come first.
	subtest(t, "a new event waits until an owed event is settled, and is then read again", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offer(owedRow(100, Due))
		b.expectStarts(100)
		if !b.Covers(testKey(1), 101) {
			t.Error("the sweep would rescue an event that the lane is going to reload")
		}
		b.offerAll(102)
		b.end(100, dispatch.Delivered)
		b.expectStarts()
		b.expectReloads()
		b.settleAs(100, dispatch.Delivered, true)
		b.expectStarts()
		b.expectReloads(101)
	})

	subtest(t, "a failed event holds its lane until its failure is committed, and then the database does", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.offerAll(102)
		b.expectStarts()
		b.expectReloads()
		if !b.Covers(testKey(1), 101) || !b.Covers(testKey(1), 107) {
			t.Error("the later events are not covered")
		}
		b.settleAs(100, dispatch.Retry, true)
		b.expectReloads()
		b.expectEmpty()
	})
	subtest(t, "a late commit before a failed event is reloaded", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(105, 106)
		b.expectStarts(105)
		b.end(105, dispatch.Retry)
		b.offerAll(101)
		b.settleAs(105, dispatch.Retry, true)
		b.expectReloads(101)
	})
	subtest(t, "a failure that another worker settled is reloaded", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, false)
		b.expectReloads(100)
	})
	subtest(t, "a lane that is held during its reload defers the reloaded events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.Defer(testKey(1), 101)
		request := b.expectReloads(101)[0]
		b.end(100, dispatch.Retry)
		b.ApplyReload(request, []*Row{testRow(101, Pending), testRow(102, Pending)}, 4, false)
		b.expectStarts()
		b.expectReloads()
		b.settleAs(100, dispatch.Retry, true)
		b.expectReloads()
		b.expectEmpty()
	})
	subtest(t, "a dead letter blocks no event", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Dead)
		b.expectStarts(101)
	})
	subtest(t, "an outcome that became a retry when it was written blocks no queued event", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.settleAs(100, dispatch.Retry, true)
		b.expectStarts(101)
	})
	subtest(t, "without head-of-line blocking later events overtake a failure", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.offerAll(100, 101, 102)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.expectStarts(101)
		b.settleAs(100, dispatch.Retry, true)
		b.Defer(testKey(1), 100)
		b.end(101, dispatch.Delivered)
		request := b.expectReloads(100)[0]
		b.ApplyReload(request, []*Row{testRow(100, Due), testRow(103, Waiting), testRow(104, Pending)}, 4, false)
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.expectStarts(102)
		b.end(102, dispatch.Delivered)
		b.expectStarts(104)
	})

	subtest(t, "without head-of-line blocking a retry needs only one reload", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due), testRow(150, Continuation)}, 2, false)
		b.expectStarts(100)
		if n := b.WaitingReloads(); n > 0 {
			t.Errorf("%d reloads wait, want none: only event 100 was requested", n)
		}
	})

	for _, kind := range []dispatch.Kind{dispatch.Delivered, dispatch.Dead} {
		subtest(t, fmt.Sprintf("a retry that is %s releases the blocked events once it is settled", kind), func(t *testing.T) {
			b := newLanesFixture(t)
			b.Defer(testKey(1), 100)
			b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due), testRow(101, Pending)}, 4, false)
			b.expectStarts(100)
			b.end(100, kind)
			// A fetch that runs after the commit, but before the settlement is applied, sees 102 as
			// unblocked. 102 must still wait for 101, which was blocked earlier.
			b.offerAll(102)
			b.expectStarts()
			if !b.Covers(testKey(1), 101) {
				t.Error("101 is not covered")
			}
			b.settleAs(100, kind, true)
			b.expectReloads(101)
		})
	}
	subtest(t, "a retry that fails again leaves the rest to the database", func(t *testing.T) {
		b := newLanesFixture(t)
		b.Defer(testKey(1), 100)
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due)}, 4, false)
		b.expectStarts(100)
		b.end(100, dispatch.Retry)
		b.settleAs(100, dispatch.Retry, true)
		b.expectEmpty()
	})
	subtest(t, "replayed events run one after another, and new events wait until all are settled", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offer(owedRow(100, Pending))
		b.offer(owedRow(101, Pending))
		b.offerAll(105)
		b.deliver(100)
		b.expectStarts(101)
		b.end(101, dispatch.Delivered)
		b.expectStarts()
		b.expectReloads()
		b.settleAs(101, dispatch.Delivered, true)
		b.expectReloads(101)
	})
	subtest(t, "a replayed event blocks new events until it is settled, even after a discard", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offer(owedRow(100, Pending))
		b.expectStarts(100)
		b.end(100, dispatch.Delivered)
		b.Discard()
		b.offerAll(105)
		b.expectStarts()
	})
	subtest(t, "without head-of-line blocking neither a replay nor a failure delays new events", func(t *testing.T) {
		b := newLanesFixture(t, withoutBlocking)
		b.offer(owedRow(100, Pending))
		b.offer(blockedRow(101))
		b.ApplyReload(Reload{Key: testKey(1)}, []*Row{testRow(102, Pending)}, 4, true)
		b.deliver(100, 101, 102)
		b.expectEmpty()
	})
}

// An operator or another worker can resolve a failed event. Later events of its aggregate then
// arrive as not blocked, and must not overtake those that were waiting.
func TestBlockerIsResolvedElsewhere(t *testing.T) {
	t.Parallel()
	request := Reload{Key: testKey(1), From: 101}
	for name, block := range map[string]func(*lanesFixture){
		"a fetch has found blocked events": func(b *lanesFixture) {
			b.OfferPage([]*Row{blockedRow(102), blockedRow(101), blockedRow(103)})
		},
		"a reload was blocked":       func(b *lanesFixture) { b.ApplyReload(request, nil, 4, true) },
		"a reload has found a retry": func(b *lanesFixture) { b.offer(testRow(101, Waiting)) },
		"an event has failed here": func(b *lanesFixture) {
			b.offerAll(101)
			b.end(b.startOne(), dispatch.Retry)
			b.settleAs(101, dispatch.Retry, true)
		},
	} {
		subtest(t, name, func(t *testing.T) {
			b := newLanesFixture(t)
			block(b)
			b.expectEmpty()
			b.offerAll(105)
			b.expectStarts()
			b.ApplyReload(b.expectReloads(101)[0], nil, 4, false)
			b.offerAll(106)
			b.deliver(106)

			block(b)
			b.Defer(testKey(1), 107)
			b.expectReloads(101)
		})
	}
}

func TestBlockedAggregatesShareTheBudget(t *testing.T) {
	t.Parallel()
	a, b, _ := sharingBudget(t)
	budget := a.limits.Budget
	block := func(ls *lanesFixture, n int) {
		for i := range n {
			ls.OfferPage([]*Row{{ID: 5, Aggregate: Aggregate{Type: strconv.Itoa(i)}, Blocked: true}})
		}
	}
	block(a, 100)
	expect.Equal(t, "free", budget.free(), budget.Bytes-100*blockedBytes, "they count")
	block(a, maxBlocked+1)
	block(b, maxBlocked)
	expect.Equal(t, "aggregates", len(a.blocked.from), maxBlocked, "further ones are left to the sweep")
	expect.Equal(t, "the other's", len(b.blocked.from), minBlocked, "the limit is shared")
	expect.Equal(t, "the other's awaiting ones", len(b.blocked.awaiting.order), minBlocked, "they use memory too")
	expect.Equal(t, "room", b.roomInRows(), 2, "the minimum remains")
	a.blocked.add(Aggregate{Type: "0"}, 4)
	from, _ := a.blocked.take(Aggregate{Type: "0"})
	expect.Equal(t, "first blocked id", from, 4, "a known aggregate is still updated")

	a.Discard()
	b.Discard()
	expect.Equal(t, "free", budget.free(), budget.Bytes, "none is blocked")
	expect.Equal(t, "awaiting", len(a.blocked.awaiting.order), 0, "none is blocked")
}
