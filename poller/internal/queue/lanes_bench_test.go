package queue

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
)

// BenchmarkLanes measures the cost of one event from being queued to being settled. Events arrive
// in pages of 100.
func BenchmarkLanes(b *testing.B) {
	const page = 100
	for _, aggregates := range []int{1, 100, 100_000} {
		b.Run(fmt.Sprintf("aggregates=%d", aggregates), func(b *testing.B) {
			keys := make([]Aggregate, aggregates)
			for i := range keys {
				var id uuid.UUID
				binary.BigEndian.PutUint64(id[8:], uint64(i))
				keys[i] = Aggregate{"order", id}
			}
			rows := make([]Row, page)
			settlements := make([]Settlement, page)
			ls := New(Limits{Concurrency: 64, LaneCap: page, Rows: 2128, Bytes: 16 << 20, BlockOnFailure: true}, ignore)
			b.ReportAllocs()
			b.ResetTimer()
			for begin := 0; begin < b.N; begin += page {
				for i := range rows {
					rows[i] = Row{ID: int64(begin + i + 1), Aggregate: keys[(begin+i)*7919%aggregates]}
					settlements[i] = Settlement{Outcome: Outcome{Row: &rows[i], Result: &dispatch.Outcome{Kind: dispatch.Delivered}}, Applied: true}
					ls.offer(&rows[i])
				}
				for r := ls.Next(); r != nil; r = ls.Next() {
					ls.finish(r, false)
				}
				ls.ApplySettlements(settlements)
			}
			b.StopTimer()
			if inFlight, running := ls.Counts(); inFlight+running+len(ls.byKey) != 0 {
				b.Fatalf("%d in flight, %d running, %d lanes", inFlight, running, len(ls.byKey))
			}
		})
	}
}
