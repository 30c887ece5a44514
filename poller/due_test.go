package poller

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// TestRetriesFindEveryDueRow fails random events, advances the clock, and scans only when the retry
// timer fires. Every retry must be found once it is due. Finding one twice is allowed, because the
// scan's position can move back.
func TestRetriesFindEveryDueRow(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := &modelDB{now: 1, program: roster.Program{Subscribers: []roster.Subscriber{{Name: "test"}}}}
		tx := db.begin(aggregateKey(1))
		for range 6 {
			db.insertNext(tx, 1)
		}
		db.commit(tx)
		var r readplan.Retries
		clock := func() time.Time { return epoch.Add(time.Duration(db.now) * time.Microsecond) }
		r.Restart(clock())
		failed := map[int64]bool{} // failed events that no scan has found yet

		fail := func() {
			rec := db.records[uniform(6).Draw(t, "event")]
			if failed[rec.id] {
				return // An event cannot fail again before its retry has been found.
			}
			o := queue.Outcome{
				Row:    db.undelivered("test", rec),
				Result: &dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Duration(uniform(8).Draw(t, "delay")) * time.Microsecond},
			}
			s := db.settle([]queue.Outcome{o})[0]
			r.Expect(clock().Add(o.Result.Delay), s.RetryAt)
			failed[rec.id] = true
		}
		scan := func() {
			for r.Due(clock()) {
				limit := 1 + uniform(3).Draw(t, "limit")
				d, _ := db.Due(context.Background(), "test", &r, queue.Known{}, limit)
				for _, found := range d.Rows {
					delete(failed, found.ID)
				}
				r.RecordScan(clock(), d, len(d.Rows) == limit)
			}
		}
		for range 60 {
			switch uniform(4).Draw(t, "step") {
			case 0:
				fail()
			case 1:
				db.now += int64(uniform(4).Draw(t, "µs"))
			default:
				scan()
			}
		}
		for range 100 {
			scan()
			db.now++
		}
		if len(failed) > 0 {
			t.Fatalf("never found: %v", slices.Collect(maps.Keys(failed)))
		}
	})
}
