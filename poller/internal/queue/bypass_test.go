package queue

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
)

// The test stops advancing its fake clock after the receiver has throttled one aggregate. From then
// on, events can start only by bypassing the adaptive rate limit. The bypass serves the newest
// aggregate first and keeps each aggregate in order. The throttled aggregate must still wait.
func TestBypassKeepsTheOrderOfEachAggregate(t *testing.T) {
	t.Parallel()
	now := time.Unix(1, 0)
	limits := Limits{Concurrency: 4, LaneCap: 10, Rows: 100, Bytes: 1 << 20, BlockOnFailure: true, Now: func() time.Time { return now }}
	ls := New(limits, func(Outcome) {})
	var id int64
	offer := func(aggregates ...byte) {
		for _, a := range aggregates {
			id++
			ls.OfferPage([]*Row{{ID: id, Aggregate: Aggregate{ID: uuid.UUID{a}}, Payload: []byte("1")}})
		}
	}
	refused := &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate}
	pausing := *refused // which starts the rate limit at once
	pausing.Pause = time.Millisecond
	offer(9, 1, 1, 1)
	for _, result := range []*dispatch.Outcome{&pausing, Delivered, refused, refused} {
		now = now.Add(time.Second)
		ls.End(Outcome{Row: ls.Next(), Result: result}, nil)
	}
	if ls.Startable() != 0 || ls.StartAt().IsZero() {
		t.Fatal("the throttled aggregate does not wait for the rate limit")
	}

	offer(2, 3, 2, 3, 1)
	var started []int64
	for ls.Startable() > 0 {
		r := ls.Next()
		started = append(started, r.ID)
		ls.End(Outcome{Row: r, Result: Delivered}, nil)
	}
	if want := []int64{6, 8, 5, 7}; !slices.Equal(started, want) {
		t.Errorf("started %v, want %v", started, want)
	}
}
