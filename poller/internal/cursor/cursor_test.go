package cursor

import (
	"math"
	"slices"
	"testing"
)

func TestCursor(t *testing.T) {
	t.Parallel()
	scan := func(c *Cursor, limit int, ids ...int64) bool {
		c.SetSpans([]Span{{c.position + 1, math.MaxInt64}}, true)
		return c.Scanned(ids, len(ids), limit)
	}
	prove := func(c *Cursor, lastValue int64) {
		c.Sequence(lastValue, nil)
		c.Scanned(nil, 0, 10)
	}
	t.Run("a full page says that there may be more", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		if scan(&c, 2, 1, 2) || c.position != 2 {
			t.Errorf("short, or position %d", c.position)
		}
		if !scan(&c, 2, 3) || c.position != 3 {
			t.Errorf("not short, or position %d", c.position)
		}
	})
	t.Run("rows that did not fit are scanned again", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		if c.Scanned([]int64{4, 5, 6}, 1, 10) || c.position != 4 {
			t.Errorf("short, or position %d", c.position)
		}
		if c.Scanned([]int64{5, 6}, 0, 10) || c.position != 4 {
			t.Errorf("short, or position %d", c.position)
		}
	})
	t.Run("it is closed once a fetch that follows the reading of the sequence has been taken in", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3)
		if c.closed() || c.WantsFetch() || !c.WantsReading() {
			t.Errorf("after a fetch: %+v", c)
		}
		c.Sequence(3, nil)
		if c.closed() || !c.WantsFetch() || c.WantsReading() {
			t.Errorf("after the reading: %+v", c)
		}
		scan(&c, 10)
		if !c.closed() || c.WantsFetch() || c.WantsReading() {
			t.Errorf("after the next fetch: %+v", c)
		}
	})
	t.Run("an id past the sequence does not carry it away", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3, 1000)
		if !c.WantsReading() {
			t.Error("the sequence is not to be read")
		}
		c.Sequence(3, nil)
		if c.position != 3 || !slices.Equal(c.unseen, gaps{{2, 2}}) {
			t.Errorf("position %d, gaps %v", c.position, c.unseen)
		}
	})
	t.Run("nor does it once the watermark has come to the end of the sequence", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3)
		prove(&c, 3)
		scan(&c, 10, 1000)
		if !c.WantsReading() {
			t.Error("the sequence is not to be read")
		}
		c.Sequence(3, nil)
		if c.position != 3 {
			t.Errorf("position %d", c.position)
		}
	})
	t.Run("many ids past the sequence are walked through, and prove nothing", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 2, 1000, 1001)
		c.Sequence(3, nil)
		if c.position != 1001 {
			t.Errorf("position %d", c.position)
		}
		scan(&c, 2, 1002, 1003)
		if c.watermark.low > 3 {
			t.Errorf("the watermark is %d, and the sequence will give out 4", c.watermark.low)
		}
	})
	t.Run("a sequence that was set back has everything read again", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 100)
		prove(&c, 100)
		if c.watermark.low != 100 {
			t.Fatalf("watermark %d", c.watermark.low)
		}
		// 41 was drawn after the sequence had been set back to 40, and may be open.
		if !c.Sequence(42, nil) || c.watermark.low != 0 || c.position != 0 || len(c.unseen) != 0 {
			t.Errorf("watermark %d, position %d, gaps %v", c.watermark.low, c.position, c.unseen)
		}
	})
	t.Run("also before the watermark has come as far", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 50)
		prove(&c, 50)
		scan(&c, 10, 100)
		c.Sequence(100, nil)
		c.Sequence(60, nil)
		scan(&c, 10)
		if c.watermark.low > 60 {
			t.Errorf("the watermark is %d, and the sequence will give out 61", c.watermark.low)
		}
	})
	t.Run("rewinding takes back what was known above", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 2, 4, 6)
		prove(&c, 6)
		scan(&c, 10, 7, 9)
		c.Rewind(3)
		if c.position != 3 || c.watermark.low != 3 || len(c.unseen) != 0 {
			t.Errorf("position %d, watermark %d, gaps %v", c.position, c.watermark.low, c.unseen)
		}
		c.Rewind(5)
		if c.position != 3 || c.watermark.low != 3 {
			t.Errorf("rewinding moved forward: position %d, watermark %d", c.position, c.watermark.low)
		}
	})
}

func TestPageSize(t *testing.T) {
	t.Parallel()
	t.Run("doubles after full pages up to the most", func(t *testing.T) {
		t.Parallel()
		p := pageSize{first: 50, most: 300}
		var sizes []int
		for range 5 {
			sizes = append(sizes, p.size())
			p.after(p.size(), false, false)
		}
		if !slices.Equal(sizes, []int{50, 100, 200, 300, 300}) {
			t.Errorf("sizes %v", sizes)
		}
	})
	t.Run("starts again after a short page", func(t *testing.T) {
		t.Parallel()
		p := pageSize{first: 50, most: 300, current: 200}
		p.after(200, true, false)
		if p.size() != 50 {
			t.Errorf("size %d", p.size())
		}
	})
	t.Run("does not grow because a page was kept small for lack of room", func(t *testing.T) {
		t.Parallel()
		p := pageSize{first: 50, most: 300, current: 200}
		p.after(10, false, false)
		if p.size() != 200 {
			t.Errorf("size %d", p.size())
		}
	})
	t.Run("shrinks to one row while rows do not fit", func(t *testing.T) {
		t.Parallel()
		p := pageSize{first: 50, most: 300}
		var sizes []int
		for range 5 {
			sizes = append(sizes, p.size())
			p.after(p.size(), false, true)
		}
		if !slices.Equal(sizes, []int{50, 12, 3, 1, 1}) {
			t.Errorf("sizes %v", sizes)
		}
	})
}

// closed reports whether nothing can appear at or below the position any more.
func (c *Cursor) closed() bool { return c.watermark.low >= c.position && !c.reopened }
