package cursor

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// TestGaps compares the gaps with the set of ids that have not been seen.
func TestGaps(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		ids := rapid.Custom(func(t *rapid.T) []int64 {
			list := rapid.SliceOfNDistinct(rapid.Int64Range(1, 60), 0, 12, rapid.ID).Draw(t, "ids")
			slices.Sort(list)
			return list
		})
		var g gaps
		cursor := int64(0)
		unseen := []int64{}
		t.Repeat(map[string]func(*rapid.T){
			"pass": func(t *rapid.T) {
				list := ids.Draw(t, "new")
				list = slices.DeleteFunc(list, func(id int64) bool { return id <= cursor })
				if len(list) == 0 {
					return
				}
				g.addMissing(cursor, list)
				for id := cursor + 1; id < list[len(list)-1]; id++ {
					if !slices.Contains(list, id) {
						unseen = append(unseen, id)
					}
				}
				cursor = list[len(list)-1]
			},
			"fill": func(t *rapid.T) {
				list := ids.Draw(t, "late")
				want := slices.DeleteFunc(slices.Clone(list), func(id int64) bool { return !slices.Contains(unseen, id) })
				if late := g.late(list); !slices.Equal(late, want) {
					t.Fatalf("late %v, want %v", late, want)
				}
				g.fill(list)
				unseen = slices.DeleteFunc(unseen, func(id int64) bool { return slices.Contains(list, id) })
			},
			"trim": func(t *rapid.T) {
				low := rapid.Int64Range(0, 61).Draw(t, "low")
				cursor = min(cursor, rapid.Int64Range(0, 61).Draw(t, "cursor"))
				g.trim(low, cursor)
				unseen = slices.DeleteFunc(unseen, func(id int64) bool { return id <= low || id > cursor })
			},
			"": func(t *rapid.T) {
				var in []int64
				for _, s := range g {
					if s.First > s.Last {
						t.Fatalf("gaps = %v, want no empty one: it would hold the watermark back", g)
					}
					for id := s.First; id <= s.Last; id++ {
						in = append(in, id)
					}
				}
				if !slices.Equal(in, unseen) {
					t.Fatalf("gaps = %v, want exactly the unseen ids %v", g, unseen)
				}
			},
		})
	})
}

func TestLastingGap(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.fetch(2, 4)
	for _, gap := range []int64{1, 3} {
		for range lastingGapFetches {
			expect.Equal(t, "HasLastingGap", r.HasLastingGap(), false, "the lowest gap may be a commit in progress")
			r.fetch()
		}
		expect.Equal(t, "HasLastingGap", r.HasLastingGap(), true, "the lowest gap has survived many fetches")
		r.FillGaps([]int64{gap})
		r.fetch()
	}
	expect.Equal(t, "HasLastingGap", r.HasLastingGap(), false, "all gaps are filled")
}
