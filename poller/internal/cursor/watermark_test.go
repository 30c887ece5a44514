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
		w.read(10, 10, nil)
		if w.low != 0 || w.wantsReading(10) {
			t.Errorf("before the fetch: %+v", w)
		}
		w.fetched()
		if w.low != 10 || w.wantsReading(10) {
			t.Errorf("after the fetch: %+v", w)
		}
	})
	t.Run("it waits for every transaction that held the sequence, and for no other", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.read(10, 10, []string{"a", "b"})
		for _, now := range [][]string{{"a", "b", "c"}, {"b", "c"}, {"a", "b"}} {
			w.fetched()
			w.read(20, 20, now)
			if w.confirming || w.low != 0 || !w.wantsReading(20) {
				t.Fatalf("with %v: %+v", now, w)
			}
		}
		w.fetched()
		w.read(30, 30, []string{"c", "d"})
		w.fetched()
		if w.low != 10 {
			t.Errorf("watermark %d", w.low)
		}
	})
	t.Run("a name that comes back after its transaction has ended is another one", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.read(10, 10, []string{"a", "b"})
		w.read(10, 10, []string{"b"})
		w.read(10, 10, []string{"a"})
		w.fetched()
		if w.low != 10 {
			t.Errorf("watermark %d", w.low)
		}
	})
	t.Run("it asks for a reading only where the cursor has moved on", func(t *testing.T) {
		t.Parallel()
		w := watermark{low: 5, drawn: 9}
		if w.wantsReading(5) || !w.wantsReading(6) {
			t.Errorf("%+v", w)
		}
	})
	t.Run("an id above what the sequence has given out proves nothing", func(t *testing.T) {
		t.Parallel()
		var w watermark
		w.read(1000, 10, nil)
		w.fetched()
		if w.low != 10 || !w.wantsReading(1000) {
			t.Errorf("%+v", w)
		}
	})
	t.Run("a sequence that was set back leaves nothing known", func(t *testing.T) {
		t.Parallel()
		for _, confirming := range []bool{false, true} {
			w := watermark{low: 5, drawn: 10, candidate: 8, confirming: confirming}
			if !w.read(10, 9, nil) || w.low != 0 || w.confirming {
				t.Errorf("%+v", w)
			}
			if w.read(0, 9, nil) || w.read(0, 10, nil) {
				t.Errorf("set back twice: %+v", w)
			}
		}
	})
	t.Run("rewinding gives up what it touches", func(t *testing.T) {
		t.Parallel()
		for _, tc := range []struct {
			to, low    int64
			confirming bool
		}{{4, 4, false}, {5, 5, false}, {7, 5, false}, {8, 5, true}, {9, 5, true}} {
			w := watermark{low: 5, drawn: 10, candidate: 8, confirming: true}
			w.rewind(tc.to)
			if w.low != tc.low || w.confirming != tc.confirming {
				t.Errorf("to %d: %+v", tc.to, w)
			}
			w.fetched()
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
				g.passed(cursor, list)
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
	t.Run("very many become fewer, and miss nothing", func(t *testing.T) {
		t.Parallel()
		var g gaps
		for id := int64(2); id <= 2*(mostGaps+1); id += 2 {
			g.passed(id-2, []int64{id})
		}
		g.trim(0, math.MaxInt64)
		g.thin()
		if n := len(g); n > mostGaps || len(g.late([]int64{1, 3, 2*mostGaps + 1})) != 3 {
			t.Errorf("%d gaps, from %v to %v", n, g[0], g[n-1])
		}
	})
}

func TestManyGapsAreOneForAFetch(t *testing.T) {
	t.Parallel()
	c := Cursor{merges: true}
	c.SetSpans([]Span{{1, math.MaxInt64}}, true)
	for id := int64(2); id <= 2*maxGaps+2; id += 2 {
		c.Scanned([]int64{id}, 1, 1)
	}
	if got := c.Gaps(); !slices.Equal(got, []Span{{1, 2*maxGaps + 1}}) {
		t.Errorf("%v", got)
	}
	if got := c.Late([]int64{1, 2, 3, 4}); !slices.Equal(got, []int64{1, 3}) {
		t.Errorf("late: %v", got)
	}
}

// A transaction that stays open for long keeps nobody waiting. When it ends, the next fetch looks
// at the ids that it can have drawn, and at no others.
func TestSlowTransaction(t *testing.T) {
	t.Parallel()
	c := Cursor{merges: true}
	c.SetSpans([]Span{{1, math.MaxInt64}}, true)
	fetch := func(ids ...int64) { c.Scanned(ids, len(ids), 10) }
	fetch(1, 2, 4)                 // 3 is not there
	c.Sequence(4, []string{"old"}) // it may be old's
	fetch(5, 7)                    // nor is 6
	c.Sequence(9, []string{"old", "night"})
	for range slowAfter {
		fetch()
		c.Sequence(9, []string{"old", "night"})
	}
	if slow := c.watermark.slow(); !slices.Equal(slow, []string{"old"}) {
		t.Fatalf("%v", slow)
	}
	c.watermark.setApart(map[string]string{"old": "100"})
	fetch()
	for range slowAfter + 1 {
		c.Sequence(9, []string{"old", "night"})
		fetch()
	}
	c.watermark.setApart(map[string]string{"night": "101"})
	fetch()
	if !c.closed() || len(c.Gaps()) > 0 || c.Sure() != 0 {
		t.Fatalf("it still waits: %+v", c)
	}
	c.Ended([]string{"101"})
	if c.closed() || !slices.Equal(c.Gaps(), []Span{{6, 6}}) {
		t.Errorf("it looks at %v", c.Gaps())
	}
	fetch()
	c.Ended([]string{"100"})
	if !slices.Equal(c.Gaps(), []Span{{3, 3}, {6, 6}}) {
		t.Errorf("it looks at %v", c.Gaps())
	}
	fetch()
	if !c.closed() || len(c.unseen) > 0 || c.Sure() != 7 {
		t.Errorf("something is left: %+v", c)
	}
}
