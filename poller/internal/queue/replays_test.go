package queue

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func (b *lanesFixture) replayAll(ids ...int64) {
	for _, id := range ids {
		b.offer(owedRow(id, Pending))
	}
}

func TestReplaysTakeTurns(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]func(*Limits){"one slot": withSlots(1), "a rate limit": withOnePerSecond} {
		subtest(t, "with "+name+" they alternate with new events, and retries keep every fourth call", func(t *testing.T) {
			b := newLanesFixture(t, withSlots(2), limit)
			b.replayAll(100, 101, 200, 300)
			b.offerAll(400, 500, 600)
			b.offer(owedRow(700, Due))
			b.offer(owedRow(800, Due))
			for _, id := range []int64{400, 100, 500, 700, 200, 600, 300, 800, 101} {
				b.deliver(id)
				b.now = b.now.Add(time.Second)
			}
		})
	}
	subtest(t, "they use all slots, and a new event gets the next free one", func(t *testing.T) {
		b := newLanesFixture(t)
		b.replayAll(100, 200, 300, 400, 500)
		b.expectStarts(100, 200, 300, 400)
		b.offerAll(600)
		b.end(100, dispatch.Delivered)
		b.expectStarts(600)
	})
	for name, tt := range map[string]struct {
		gather func(*Lanes, *Row, int, func(*Row) bool) []Run
		want   []int64
	}{
		"batch":              {(*Lanes).Gather, []int64{100, 101, 200, 300, 400}},
		"shared transaction": {(*Lanes).GatherShare, []int64{100, 101, 200}},
	} {
		subtest(t, "a new event does not cut their "+name+" short", func(t *testing.T) {
			b := newLanesFixture(t, withSlots(2))
			b.replayAll(100, 101)
			first := b.Next()
			b.offerAll(500)
			b.replayAll(200, 300, 400)
			runs := tt.gather(b.Lanes, first, 100, (*Row).Replayed)
			expect.List(t, "events", idsOf(slices.Concat(runs...)), tt.want, "the other replays are ready")
			next := b.startOne()
			expect.Equal(t, "next event", next, 500, "the replays have had their turn")
		})
	}
	subtest(t, "their reloads alternate with those of a busy aggregate", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := 2; n < 100; n++ {
			b.Defer(testKey(n), int64(100*n))
		}
		b.offerAll(100)
		for range 3 {
			b.Unload()
			busy := b.TakeReloads(1)[0]
			expect.Equal(t, "reloaded id", busy.From, 100, "the aggregate has new events")
			b.ApplyReload(busy, []*Row{testRow(100, Pending)}, 2, false)
			b.Unload()
			other := b.TakeReloads(1)[0]
			expect.Equal(t, "a replay is reloaded", other.From > 100, true, "it must not starve")
			b.ApplyReload(other, nil, 2, false)
		}
		b.audit()
	})
}

func TestRedeliveriesLeaveRoomForNewEvents(t *testing.T) {
	t.Parallel()
	for kind, state := range map[string]State{"replays": Pending, "retries": Due} {
		for unit, tt := range map[string]struct {
			limit func(*Limits)
			want  int
		}{"rows": {withRows(16), 4}, "bytes": {withBytes(16 * rowBytes), 1}} {
			subtest(t, kind+" that fill the "+unit, func(t *testing.T) {
				b := newLanesFixture(t, withRows(100), tt.limit)
				hasRoom := func(rows, bytes int) bool { return rows > 0 && bytes > 0 }
				for id := int64(100); hasRoom(b.ReloadCapacity()); id += 100 {
					b.offer(owedRow(id, state))
				}
				fetched := 0
				for id := int64(5000); hasRoom(b.Capacity()); id += 100 {
					b.offerAll(id)
					fetched++
				}
				expect.Equal(t, "new events", fetched, tt.want, "their room is reserved, and bounded")
				b.audit()
			})
		}
	}
}

func TestFlowControlSeesReplays(t *testing.T) {
	t.Parallel()
	subtest(t, "a replay probes, and its success starts the others", func(t *testing.T) {
		b := newLanesFixture(t)
		b.openBreaker(unreachable)
		b.replayAll(100, 300, 200)
		b.expectStarts()
		expect.Equal(t, "a timer is needed", !b.StartAt().IsZero(), true, "only a probe can close the breaker")
		b.wait()
		b.expectStarts(300)
		b.end(300, dispatch.Delivered)
		b.expectStarts(100, 200)
	})
	subtest(t, "each replay is tried once while the receiver rejects events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.openBreaker(rejected)
		b.replayAll(100, 200)
		b.expectStarts(100, 200)
	})
	subtest(t, "a replay bypasses another aggregate's limit, after the new events", func(t *testing.T) {
		b := newLanesFixture(t)
		b.throttleOneAggregate()
		b.offerAll(400)
		b.replayAll(300)
		b.deliver(400, 300)
	})
}

func TestUrgentLanes(t *testing.T) {
	t.Parallel()
	subtest(t, "their replays go first, in the order in which they became ready", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(1))
		b.replayAll(100, 200, 300, 301, 400)
		b.Hurry(testKey(4))
		b.Hurry(testKey(3))
		b.audit()
		b.deliver(400, 300, 301, 100, 200)
	})
	subtest(t, "their reloads alternate with those of a replay", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := 1; n < 100; n++ {
			b.Defer(testKey(n), int64(100*n))
			if n < 10 {
				b.Hurry(testKey(n))
			}
		}
		for i := range 6 {
			expect.Equal(t, "urgent", b.TakeReloads(1)[0].Urgent, i%2 == 0, "neither kind may starve")
		}
	})
	subtest(t, "only they may exceed a memory that is full of replays, by an eighth", func(t *testing.T) {
		b := newLanesFixture(t, withRows(16))
		for n := 1; n < 100; n++ {
			b.Defer(testKey(n), int64(100*n))
			if n%2 == 0 {
				b.Hurry(testKey(n))
			}
		}
		loaded := 0
		hasRoom := func(rows, _ int) bool { return rows > 0 }
		for hasRoom(b.ReloadCapacity()) {
			request := b.TakeReloads(1)[0]
			expect.Equal(t, "the reload has room, or is urgent", loaded < 16 || request.Urgent, true, "the reserve is not for the replay")
			b.ApplyReload(request, []*Row{owedRow(request.From, Pending)}, 2, false)
			loaded++
		}
		expect.Equal(t, "loaded events", loaded, 18, "the reserve is bounded")
	})
	subtest(t, "a blocked new event gets one while replays wait, also if its aggregate was blocked before", func(t *testing.T) {
		b := newLanesFixture(t)
		blocked := func(id int64) *Row {
			row := testRow(id, Pending)
			row.Blocked = true
			return row
		}
		b.OfferPage([]*Row{blocked(501), blocked(502)})
		b.HurryBlocked()
		b.expectReloads()
		b.replayAll(100)
		b.HurryBlocked()
		b.ApplyReload(b.expectReloads(501)[0], nil, 2, true)
		b.HurryBlocked()
		b.expectReloads()
		b.OfferPage([]*Row{blocked(503)})
		b.HurryBlocked()
		b.expectReloads(501)
	})
	subtest(t, "the blocked aggregates that wait for one are bounded", func(t *testing.T) {
		b := newLanesFixture(t)
		for n := range 2 * maxAwaiting {
			b.OfferPage([]*Row{{ID: int64(n), Aggregate: Aggregate{Type: strconv.Itoa(n)}, Blocked: true}})
		}
		b.replayAll(100)
		b.HurryBlocked()
		expect.Equal(t, "reloads", b.WaitingReloads(), maxHurried, "a retry competes with them")
		expect.Equal(t, "the others", len(b.blocked.awaiting.listed), maxAwaiting-maxHurried, "they use memory")
	})
}
