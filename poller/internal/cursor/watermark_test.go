package cursor

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestWatermark(t *testing.T) {
	t.Parallel()
	t.Run("without holders it takes a fetch that starts after the reading", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.recordRead(10, 10, nil)
		if w.low != 0 || w.needsRead(10) {
			t.Errorf("before the fetch: %+v", w)
		}
		w.recordFetch()
		if w.low != 10 || w.needsRead(10) {
			t.Errorf("after the fetch: %+v", w)
		}
	})
	t.Run("it waits for every transaction that held the sequence, and for no other", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.recordRead(10, 10, []string{"a", "b"})
		for _, now := range [][]string{{"a", "b", "c"}, {"b", "c"}, {"a", "b"}} {
			w.recordFetch()
			w.recordRead(20, 20, now)
			if w.confirming || w.low != 0 || !w.needsRead(20) {
				t.Fatalf("with %v: %+v", now, w)
			}
		}
		w.recordFetch()
		w.recordRead(30, 30, []string{"c", "d"})
		w.recordFetch()
		if w.low != 10 {
			t.Errorf("watermark %d", w.low)
		}
	})
	t.Run("a reused holder name counts as a new transaction", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.recordRead(10, 10, []string{"a", "b"})
		w.recordRead(10, 10, []string{"b"})
		w.recordRead(10, 10, []string{"a"})
		w.recordFetch()
		if w.low != 10 {
			t.Errorf("watermark %d", w.low)
		}
	})
	t.Run("it asks for a reading only where the cursor has moved on", func(t *testing.T) {
		t.Parallel()
		w := watermark{low: 5, lastValue: 9}
		if w.needsRead(5) || !w.needsRead(6) {
			t.Errorf("%+v", w)
		}
	})
	t.Run("an id above what the sequence has given out proves nothing", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.recordRead(1000, 10, nil)
		w.recordFetch()
		if w.low != 10 || !w.needsRead(1000) {
			t.Errorf("%+v", w)
		}
	})
	t.Run("a sequence that was set back leaves nothing known", func(t *testing.T) {
		t.Parallel()
		for _, confirming := range []bool{false, true} {
			w := watermark{low: 5, lastValue: 10, candidate: 8, confirming: confirming}
			if !w.recordRead(10, 9, nil) || w.low != 0 || w.confirming {
				t.Errorf("%+v", w)
			}
			if w.recordRead(0, 9, nil) || w.recordRead(0, 10, nil) {
				t.Errorf("set back twice: %+v", w)
			}
		}
	})
	t.Run("rewinding below the candidate abandons the proof", func(t *testing.T) {
		t.Parallel()
		for _, tc := range []struct {
			to, low    int64
			confirming bool
		}{{4, 4, false}, {5, 5, false}, {7, 5, false}, {8, 5, true}, {9, 5, true}} {
			w := watermark{low: 5, lastValue: 10, candidate: 8, confirming: true}
			w.rewind(tc.to)
			if w.low != tc.low || w.confirming != tc.confirming {
				t.Errorf("to %d: %+v", tc.to, w)
			}
			w.recordFetch()
			if want := tc.low; !tc.confirming && w.low != want {
				t.Errorf("to %d, after a fetch: %+v", tc.to, w)
			}
		}
	})
}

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
					for id := s.First; id <= s.Last; id++ {
						in = append(in, id)
					}
				}
				if !slices.Equal(in, unseen) {
					t.Fatalf("the gaps are %v, unseen %v", g, unseen)
				}
			},
		})
	})
	t.Run("merging many gaps loses no id", func(t *testing.T) {
		t.Parallel()
		var g gaps
		for id := int64(2); id <= 2*(maxStoredGaps+1); id += 2 {
			g.addMissing(id-2, []int64{id})
		}
		g.trim(0, math.MaxInt64)
		g.mergePairs()
		if n := len(g); n > maxStoredGaps || len(g.late([]int64{1, 3, 2*maxStoredGaps + 1})) != 3 {
			t.Errorf("%d gaps, from %v to %v", n, g[0], g[n-1])
		}
	})
}

func TestManyGapsAreOneForAFetch(t *testing.T) {
	t.Parallel()
	c := Cursor{mergeGaps: true}
	c.SetSpans([]Span{{1, math.MaxInt64}}, true)
	for id := int64(2); id <= 2*maxFetchGaps+2; id += 2 {
		c.RecordPage([]int64{id}, 1, 1)
	}
	if got := c.Gaps(); !slices.Equal(got, []Span{{1, 2*maxFetchGaps + 1}}) {
		t.Errorf("%v", got)
	}
	if got := c.LateCommits([]int64{1, 2, 3, 4}); !slices.Equal(got, []int64{1, 3}) {
		t.Errorf("late: %v", got)
	}
}

// A long-running transaction does not stall the watermark. When the transaction ends, the next
// fetch rechecks only the gaps in which it could have committed events.
func TestSlowTransaction(t *testing.T) {
	t.Parallel()
	c := Cursor{mergeGaps: true}
	c.SetSpans([]Span{{1, math.MaxInt64}}, true)
	fetch := func(ids ...int64) { c.RecordPage(ids, len(ids), 10) }
	fetch(1, 2, 4)                       // Id 3 is a gap.
	c.RecordSequence(4, []string{"old"}) // It may belong to the transaction "old".
	fetch(5, 7)                          // Id 6 is a gap too.
	c.RecordSequence(9, []string{"old", "night"})
	for range slowAfterReads {
		fetch()
		c.RecordSequence(9, []string{"old", "night"})
	}
	if slow := c.watermark.slow(); !slices.Equal(slow, []string{"old"}) {
		t.Fatalf("%v", slow)
	}
	c.watermark.detach(map[string]string{"old": "100"})
	fetch()
	for range slowAfterReads + 1 {
		c.RecordSequence(9, []string{"old", "night"})
		fetch()
	}
	c.watermark.detach(map[string]string{"night": "101"})
	fetch()
	if !c.closed() || len(c.Gaps()) > 0 || c.SafeWatermark() != 0 {
		t.Fatalf("it still waits: %+v", c)
	}
	c.RecordEnded([]string{"101"})
	if c.closed() || !slices.Equal(c.Gaps(), []Span{{6, 6}}) {
		t.Errorf("the gaps are %v", c.Gaps())
	}
	fetch()
	c.RecordEnded([]string{"100"})
	if !slices.Equal(c.Gaps(), []Span{{3, 3}, {6, 6}}) {
		t.Errorf("the gaps are %v", c.Gaps())
	}
	fetch()
	if !c.closed() || len(c.unseen) > 0 || c.SafeWatermark() != 7 {
		t.Errorf("something is left: %+v", c)
	}
}
