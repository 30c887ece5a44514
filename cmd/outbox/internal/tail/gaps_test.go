package tail

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// Events appear in any order, and some ids are never used: each event is found once.
func TestUnseen(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		ids := rapid.SliceOfNDistinct(rapid.OneOf(rapid.Int64Range(1, 2000), rapid.SampledFrom([]int64{math.MinInt64, -5, 0, math.MaxInt64 - 1, math.MaxInt64})), 0, 600, rapid.ID[int64]).Draw(rt, "ids")
		before := rapid.IntRange(0, len(ids)).Draw(rt, "there before")
		most := rapid.IntRange(1, 600).Draw(rt, "most")

		table := slices.Sorted(slices.Values(ids[:before]))
		slices.Reverse(table)
		newest := table[:min(most, len(table))]
		u := unseenAfter(newest, most)
		var want []int64 // events that appear later, above the lowest id of the first poll
		for _, id := range ids[before:] {
			if len(newest) < most || id > newest[most-1] {
				want = append(want, id)
			}
		}

		visible := slices.Clone(ids[:before])
		waiting := ids[before:]
		var found []int64
		for idle := 0; idle < 10; {
			n := rapid.IntRange(0, len(waiting)).Draw(rt, "appear")
			visible = append(visible, waiting[:n]...)
			waiting = waiting[n:]
			page := rapid.IntRange(1, 100).Draw(rt, "page")
			first, last := u.nextRanges()
			if len(first) > 2*gapsPerPoll || !slices.IsSorted(first) {
				rt.Fatalf("looks at %d spans: %v", len(first), first)
			}
			var seen []int64
			for _, id := range slices.Sorted(slices.Values(visible)) {
				if len(seen) < page && within(first, last, id) {
					seen = append(seen, id)
				}
			}
			u.markSeen(seen)
			found = append(found, seen...)
			idle++
			if len(seen) > 0 || len(waiting) > 0 {
				idle = 0
			}
		}
		slices.Sort(found)
		slices.Sort(want)
		if !slices.Equal(found, want) {
			rt.Fatalf("found %v, want %v", found, want)
		}
	})

	t.Run("remembers so many gaps, and the newest of them", func(t *testing.T) {
		t.Parallel()
		u := allUnseen()
		for id := int64(0); id < 3*maxGaps; id += 2 {
			u.markSeen([]int64{id})
		}
		if n := len(u.spans); n != maxGaps || u.spans[n-1] != (idrange.Span{First: 3*maxGaps - 1, Last: math.MaxInt64}) {
			t.Errorf("%d, the last %v", n, u.spans[n-1])
		}
	})
}

// within reports whether id is in one of the spans.
func within(first, last []int64, id int64) bool {
	for i := range first {
		if first[i] <= id && id <= last[i] {
			return true
		}
	}
	return false
}
