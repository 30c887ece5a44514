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
		return c.RecordPage(ids, len(ids), limit)
	}
	// prove advances the watermark, the id at or below which no more events can be committed. That
	// takes a read of the id sequence that finds no open publishing transaction, and one more
	// fetch.
	prove := func(c *Cursor, lastValue int64) {
		c.RecordSequence(lastValue, nil)
		c.RecordPage(nil, 0, 10)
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
		if c.RecordPage([]int64{4, 5, 6}, 1, 10) || c.position != 4 {
			t.Errorf("short, or position %d", c.position)
		}
		if c.RecordPage([]int64{5, 6}, 0, 10) || c.position != 4 {
			t.Errorf("short, or position %d", c.position)
		}
	})
	t.Run("the watermark catches up after a sequence read and one more fetch", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3)
		if c.closed() || c.NeedsFetch() || !c.NeedsSequenceRead() {
			t.Errorf("after a fetch: %+v", c)
		}
		c.RecordSequence(3, nil)
		if c.closed() || !c.NeedsFetch() || c.NeedsSequenceRead() {
			t.Errorf("after the reading: %+v", c)
		}
		scan(&c, 10)
		if !c.closed() || c.NeedsFetch() || c.NeedsSequenceRead() {
			t.Errorf("after the next fetch: %+v", c)
		}
	})
	t.Run("the cursor returns from an id above the sequence", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3, 1000)
		if !c.NeedsSequenceRead() {
			t.Error("no sequence read is requested")
		}
		c.RecordSequence(3, nil)
		if c.position != 3 || !slices.Equal(c.unseen, gaps{{2, 2}}) {
			t.Errorf("position %d, gaps %v", c.position, c.unseen)
		}
	})
	t.Run("the cursor also returns if the watermark has reached the sequence", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 1, 3)
		prove(&c, 3)
		scan(&c, 10, 1000)
		if !c.NeedsSequenceRead() {
			t.Error("no sequence read is requested")
		}
		c.RecordSequence(3, nil)
		if c.position != 3 {
			t.Errorf("position %d", c.position)
		}
	})
	t.Run("pages of ids above the sequence are scanned without raising the watermark", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 2, 1000, 1001)
		c.RecordSequence(3, nil)
		if c.position != 1001 {
			t.Errorf("position %d", c.position)
		}
		scan(&c, 2, 1002, 1003)
		if c.watermark.low > 3 {
			t.Errorf("the watermark is %d, and the sequence will give out 4", c.watermark.low)
		}
	})
	t.Run("setting the sequence back restarts the scan", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 100)
		prove(&c, 100)
		if c.watermark.low != 100 {
			t.Fatalf("watermark %d", c.watermark.low)
		}
		// The sequence was set back to 40. Id 41 was allocated since, and may be uncommitted.
		if !c.RecordSequence(42, nil) || c.watermark.low != 0 || c.position != 0 || len(c.unseen) != 0 {
			t.Errorf("watermark %d, position %d, gaps %v", c.watermark.low, c.position, c.unseen)
		}
	})
	t.Run("setting the sequence back is detected above the watermark too", func(t *testing.T) {
		t.Parallel()
		var c Cursor
		scan(&c, 10, 50)
		prove(&c, 50)
		scan(&c, 10, 100)
		c.RecordSequence(100, nil)
		c.RecordSequence(60, nil)
		scan(&c, 10)
		if c.watermark.low > 60 {
			t.Errorf("the watermark is %d, and the sequence will give out 61", c.watermark.low)
		}
	})
	t.Run("rewinding lowers the watermark and drops later gaps", func(t *testing.T) {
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
	t.Run("doubles after full pages up to the maximum", func(t *testing.T) {
		t.Parallel()
		p := pageSize{initial: 50, maximum: 300}
		var sizes []int
		for range 5 {
			sizes = append(sizes, p.size())
			p.adjust(p.size(), false, false)
		}
		if !slices.Equal(sizes, []int{50, 100, 200, 300, 300}) {
			t.Errorf("sizes %v", sizes)
		}
	})
	t.Run("starts again after a short page", func(t *testing.T) {
		t.Parallel()
		p := pageSize{initial: 50, maximum: 300, current: 200}
		p.adjust(200, true, false)
		if p.size() != 50 {
			t.Errorf("size %d", p.size())
		}
	})
	t.Run("does not grow because a page was limited by the free capacity", func(t *testing.T) {
		t.Parallel()
		p := pageSize{initial: 50, maximum: 300, current: 200}
		p.adjust(10, false, false)
		if p.size() != 200 {
			t.Errorf("size %d", p.size())
		}
	})
	t.Run("shrinks to one row while rows do not fit", func(t *testing.T) {
		t.Parallel()
		p := pageSize{initial: 50, maximum: 300}
		var sizes []int
		for range 5 {
			sizes = append(sizes, p.size())
			p.adjust(p.size(), false, true)
		}
		if !slices.Equal(sizes, []int{50, 12, 3, 1, 1}) {
			t.Errorf("sizes %v", sizes)
		}
	})
}

// closed reports whether nothing can appear at or below the position any more.
func (c *Cursor) closed() bool { return c.watermark.low >= c.position && !c.reopened }
