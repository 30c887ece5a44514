package queue

import (
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// sharingBudget returns two subscribers that share 40 rows, and have a minimum of 2 each.
func sharingBudget(t *testing.T) (a, b *lanesFixture, set *Set) {
	budget := &Budget{Bytes: 40 * rowBytes, Minimum: 2 * rowBytes}
	share := func(l *Limits) { l.Budget = budget }
	a = newLanesFixture(t, withRows(1000), withSlots(1), share)
	b = newLanesFixture(t, withRows(1000), withSlots(1), share)
	set = &Set{}
	set.Add(a.Lanes)
	set.Add(b.Lanes)
	return a, b, set
}

// offerRange offers one event each for the aggregates from first to last.
func (b *lanesFixture) offerRange(first, last int64) {
	for n := first; n <= last; n++ {
		b.offerAll(100 * n)
	}
}

func (b *lanesFixture) roomInRows() int {
	aim, _, _ := b.Room()
	return aim / rowBytes
}

func TestBudget(t *testing.T) {
	t.Parallel()
	subtest(t, "reading ahead takes half, and leaves the minimum", func(t *testing.T) {
		a, b, _ := sharingBudget(t)
		expect.Equal(t, "room", a.roomInRows(), 20, "half of the budget")
		a.offerRange(1, 22)
		expect.Equal(t, "room", a.roomInRows(), 0, "the minimum and half of the budget are used")
		expect.Equal(t, "the other's room", b.roomInRows(), 2, "the minimum")
	})
	subtest(t, "progress earns room in the other half", func(t *testing.T) {
		a, b, _ := sharingBudget(t)
		a.offerRange(1, 22)
		b.offerRange(1, 5)
		for range 5 {
			b.end(b.startOne(), dispatch.Delivered)
		}
		expect.Equal(t, "room", b.roomInRows(), 7, "the minimum, and as much as was handled")
	})
	subtest(t, "a long queue may replace half of what it handles", func(t *testing.T) {
		a, _, _ := sharingBudget(t)
		a.offerRange(1, 35)
		for range 3 {
			a.end(a.startOne(), dispatch.Delivered)
		}
		expect.Equal(t, "room", a.roomInRows(), 1, "retries must not wait until the queue is empty")
	})
	subtest(t, "replays leave the minimum to new events", func(t *testing.T) {
		a, _, _ := sharingBudget(t)
		for n := range int64(22) {
			a.offer(owedRow(100*(n+1), Pending))
		}
		_, reloadable := a.ReloadCapacity()
		expect.Equal(t, "room for replays", reloadable, 0, "they have half of the budget")
		expect.Equal(t, "room", a.roomInRows(), 2, "the minimum")
	})
	subtest(t, "the start that makes room wakes the loop", func(t *testing.T) {
		a, b, _ := sharingBudget(t)
		a.offerRange(1, 22)
		b.offerRange(1, 2)
		_, bytes := b.Capacity()
		expect.Equal(t, "capacity", bytes, 0, "the minimum is used")
		expect.Equal(t, "MadeRoom", b.Next().MadeRoom, true, "a running event does not count")
	})
	subtest(t, "a stalled queue is returned only when another subscriber needs its room", func(t *testing.T) {
		a, b, set := sharingBudget(t)
		a.offerRange(1, 40)
		set.Reclaim(noon)
		expect.Equal(t, "reloads", a.WaitingReloads(), 0, "the other subscriber is idle")
		b.offerRange(1, 1)
		b.end(b.startOne(), dispatch.Delivered)
		set.Reclaim(noon.Add(time.Second))
		expect.Equal(t, "reloads", a.WaitingReloads(), 40, "the events wait in the database")
		expect.Equal(t, "room", a.roomInRows(), 2, "it must not read them all again")
		expect.Equal(t, "the other's room", b.roomInRows(), 20, "half of the budget")
		a.audit()
	})
	subtest(t, "a shared payload counts once", func(t *testing.T) {
		a, b, _ := sharingBudget(t)
		row := testRow(100, Pending)
		row.Payload = make([]byte, 10*rowBytes)
		row.ShareDecoding()
		budget := a.Limits().Budget
		a.offer(new(*row))
		b.offer(new(*row))
		want := len(row.Payload) + 2*RowOverhead - 2*budget.Minimum
		expect.Equal(t, "used", int(budget.used.Load()), want, "one payload and two rows, beyond the minima")
		for _, ls := range []*lanesFixture{a, b} {
			ls.end(ls.startOne(), dispatch.Delivered)
			ls.settleAs(100, dispatch.Delivered, true)
		}
		expect.Equal(t, "used", budget.used.Load(), 0, "both are settled")
	})
}
