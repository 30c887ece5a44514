package cursor

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
)

func TestCursor(t *testing.T) {
	t.Parallel()
	scenario(t, "a full page says that there may be more", func(t *testing.T, r *reader) {
		atEnd := r.fetch(1, 2, 3, 4)
		expect.Equal(t, "atEnd", atEnd, false, "the page was full")
		r.expectPosition(4, "that is the last row")
		atEnd = r.fetch(5)
		expect.Equal(t, "atEnd", atEnd, true, "the page was short")
		r.expectPosition(5, "that is the last row")
	})
	scenario(t, "rows that did not fit are scanned again", func(t *testing.T, r *reader) {
		r.SetSpans([]idrange.Span{from(1)}, true)
		atEnd := r.RecordPage([]int64{4, 5, 6}, 1, 10)
		expect.Equal(t, "atEnd", atEnd, false, "two rows are left")
		r.expectPosition(4, "only the first row was queued")
		atEnd = r.RecordPage([]int64{5, 6}, 0, 10)
		expect.Equal(t, "atEnd", atEnd, false, "two rows are left")
		r.expectPosition(4, "no row was queued")
	})
	scenario(t, "the cursor returns from an id above the sequence", func(t *testing.T, r *reader) {
		r.fetch(1, 3, 1000)
		r.expectNeeds(needs{sequenceRead: true}, "there are gaps")
		expect.Equal(t, "AboveSequence(1000)", r.AboveSequence(1000), false, "such a sequence has allocated the last row's id")
		r.RecordSequence(3, nil)
		r.expectPosition(3, "the sequence will allocate 4")
		r.expectGaps([]idrange.Span{{First: 2, Last: 2}}, "ids above the position are not gaps")
	})
	scenario(t, "the cursor also returns if the watermark has reached the sequence", func(_ *testing.T, r *reader) {
		r.fetch(1, 3)
		r.prove(3)
		r.fetch(1000)
		r.expectNeeds(needs{sequenceRead: true}, "there is a new gap")
		r.RecordSequence(3, nil)
		r.expectPosition(3, "the sequence will allocate 4")
		r.expectNeeds(needs{}, "the loop would otherwise fetch id 1000 without a pause")
	})
	scenario(t, "pages of ids above the sequence are scanned without raising the watermark", func(_ *testing.T, r *reader) {
		r.fetch(1000, 1001, 1002, 1003)
		r.RecordSequence(3, nil)
		r.expectPosition(1003, "the rest of the table must be read first")
		r.fetch(1004, 1005, 1006, 1007)
		r.expectWatermark(3, "the sequence has not reached id 1000")
		r.expectNeeds(needs{sequenceRead: true}, "the ids from 4 on are still a gap")
	})
	scenario(t, "setting the sequence back restarts the scan", func(t *testing.T, r *reader) {
		r.fetch(100)
		r.prove(100)
		r.expectWatermark(100, "no transaction is open")
		setBack := r.RecordSequence(42, nil)
		expect.Equal(t, "setBack", setBack, true, "the sequence was at 100")
		r.expectWatermark(0, "any id up to 42 may have been allocated again")
		r.expectPosition(0, "any id up to 42 may have been allocated again")
		r.expectGaps(nil, "nothing has been scanned")
		for _, lastValue := range []int64{42, 43} {
			setBack = r.RecordSequence(lastValue, nil)
			expect.Equal(t, "setBack", setBack, false, "the sequence was set back only once")
		}
	})
	scenario(t, "setting the sequence back is detected above the watermark too", func(_ *testing.T, r *reader) {
		r.fetch(50)
		r.prove(50)
		r.fetch(100)
		r.RecordSequence(100, nil)
		r.prove(60)
		r.expectWatermark(0, "the proof for id 100 is void")
	})
	scenario(t, "rewinding lowers the watermark and drops later gaps", func(t *testing.T, r *reader) {
		r.fetch(2, 4, 6)
		r.prove(6)
		r.fetch(7, 9)
		for _, id := range []int64{3, 5} {
			r.Rewind(id)
			r.expectPosition(3, "rewinding only moves backwards")
			r.expectWatermark(3, "it follows the position down")
			r.expectGaps(nil, "ids above the position are not gaps")
			expect.Equal(t, "NeedsSpans", r.NeedsSpans(), true, "the known spans begin at the old position")
		}
	})
}

func TestPageSize(t *testing.T) {
	t.Parallel()
	// A fetch requests limit rows, and gets rows, of which taken fit into memory. size and expected
	// describe the next fetch.
	type fetch struct{ limit, rows, taken, size, expected int }
	for name, fetches := range map[string][]fetch{
		"it doubles after full pages up to the maximum": {
			{50, 50, 50, 100, 100}, {100, 100, 100, 200, 200}, {200, 200, 200, 300, 300}, {300, 300, 300, 300, 300},
		},
		"it starts again after a short page":           {{50, 50, 50, 100, 100}, {100, 7, 7, 50, 11}},
		"it stays if the free capacity limited a page": {{50, 50, 50, 100, 100}, {10, 10, 10, 100, 100}},
		"a truncated page is no sign of a backlog":     {{200, 7, 1, 50, 11}},
		"it shrinks to one row while rows do not fit":  {{50, 50, 0, 12, 12}, {12, 12, 0, 3, 3}, {3, 3, 0, 1, 1}, {1, 1, 0, 1, 1}},
	} {
		c := New(50, 300)
		c.SetSpans([]idrange.Span{from(1)}, true)
		expect.Equal(t, "page size", c.PageSize(), 50, "that is the initial size")
		for _, f := range fetches {
			ids := make([]int64, f.rows)
			for i := range ids {
				ids[i] = c.Position() + 1 + int64(i)
			}
			c.RecordPage(ids, f.taken, f.limit)
			expect.Equal(t, "page size", c.PageSize(), f.size, name)
			expect.Equal(t, "expected rows", c.ExpectedRows(f.size), f.expected, name)
		}
	}
}
