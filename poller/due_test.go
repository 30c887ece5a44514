package poller

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// TestRetriesFindEveryDueRow fails events, lets time pass, and looks when the timer says so: every
// retry is found each time it has become due. One that is being handled may be found again, when
// the position goes back.
func TestRetriesFindEveryDueRow(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := &table{now: 1}
		tx := db.begin(tableKey(1))
		for range 6 {
			db.draw(tx, 1)
		}
		db.commit(tx)
		var r schedule.Retries
		clock := func() time.Time { return epoch.Add(time.Duration(db.now) * time.Microsecond) }
		r.FromStart(clock())
		failed := map[int64]bool{} // and not found since

		fail := func() {
			rec := db.records[below(6).Draw(t, "event")]
			if failed[rec.id] {
				return // it would have to be handled first
			}
			o := queue.Outcome{Row: db.read(rec), Result: &dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Duration(below(8).Draw(t, "delay")) * time.Microsecond}}
			s := db.settle([]queue.Outcome{o})[0]
			r.Expect(clock().Add(o.Result.Delay), s.RetryAt)
			failed[rec.id] = true
		}
		look := func() {
			for r.Due(clock()) {
				limit := 1 + below(3).Draw(t, "limit")
				d, _ := db.Due(context.Background(), "", &r, limit)
				for _, found := range d.Rows {
					delete(failed, found.ID)
				}
				r.Found(clock(), d, len(d.Rows) == limit)
			}
		}
		for range 60 {
			switch below(4).Draw(t, "step") {
			case 0:
				fail()
			case 1:
				db.now += int64(below(4).Draw(t, "µs"))
			default:
				look()
			}
		}
		for range 100 {
			look()
			db.now++
		}
		if len(failed) > 0 {
			t.Fatalf("never found: %v", slices.Collect(maps.Keys(failed)))
		}
	})
}
