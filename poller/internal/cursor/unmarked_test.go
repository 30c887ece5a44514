package cursor

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
)

func TestFetchOfUnmarkedSpans(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		spans    []idrange.Span
		complete bool
		fetched  []int64

		position          int64
		gaps, left        []idrange.Span
		atEnd, needsSpans bool
	}{
		"only unmarked ids become gaps": {
			spans: []idrange.Span{{First: 2, Last: 4}, {First: 7, Last: 7}, from(10)}, complete: true, fetched: []int64{3, 11},
			position: 11, gaps: []idrange.Span{{First: 2, Last: 2}, {First: 4, Last: 4}, {First: 7, Last: 7}, {First: 10, Last: 10}}, left: []idrange.Span{from(12)}, atEnd: true,
		},
		"a short page skips the marked ids that follow": {
			spans: []idrange.Span{{First: 2, Last: 2}, from(10)}, complete: true, fetched: []int64{2},
			position: 9, left: []idrange.Span{from(10)}, atEnd: true,
		},
		"a full page skips nothing": {
			spans: []idrange.Span{{First: 1, Last: 5}, {First: 8, Last: 9}}, fetched: []int64{1, 2, 3, 4},
			position: 4, left: []idrange.Span{{First: 5, Last: 5}, {First: 8, Last: 9}},
		},
		"the end of a partial list is not the end of the table": {
			spans: []idrange.Span{{First: 2, Last: 2}, {First: 5, Last: 5}}, fetched: []int64{2},
			position: 5, gaps: []idrange.Span{{First: 5, Last: 5}}, needsSpans: true,
		},
		"without unmarked ids there is nothing to read": {complete: true, atEnd: true},
	} {
		scenario(t, name, func(t *testing.T, r *reader) {
			r.SetSpans(tc.spans, tc.complete)
			atEnd := r.fetch(tc.fetched...)
			expect.Equal(t, "atEnd", atEnd, tc.atEnd, name)
			r.expectPosition(tc.position, name)
			r.expectGaps(tc.gaps, name)
			expect.List(t, "spans", r.Spans(), tc.left, name)
			expect.Equal(t, "NeedsSpans", r.NeedsSpans(), tc.needsSpans, name)
		})
	}
}

func TestMarks(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.fetch(4)
	r.RecordMark(2)
	r.RecordMark(4)
	r.expectGaps([]idrange.Span{{First: 1, Last: 1}, {First: 3, Last: 3}}, "a fetch would repeat the marked event 2")
	expect.Equal(t, "NeedsSpans", r.NeedsSpans(), false, "no id above the position was marked")
	r.RecordMark(5)
	expect.Equal(t, "NeedsSpans", r.NeedsSpans(), true, "a fetch would repeat the marked event 5")
}

func TestTail(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		spans []idrange.Span
		after int64
		ok    bool
	}{
		"one open-ended span is a tail": {[]idrange.Span{from(5)}, 4, true},
		"adjacent spans count as one":   {[]idrange.Span{{First: 3, Last: 4}, from(5)}, 2, true},
		"a tail contains no marked id":  {spans: []idrange.Span{{First: 3, Last: 3}, from(5)}},
		"a tail has no end":             {spans: []idrange.Span{{First: 3, Last: 9}}},
		"an empty list has no tail":     {},
	} {
		var c Cursor
		c.SetSpans(tc.spans, true)
		after, ok := c.Tail()
		expect.Equal(t, "ok", ok, tc.ok, name)
		expect.Equal(t, "after", after, tc.after, name)
	}
}

func TestUnion(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ spans, want []idrange.Span }{
		"separate spans are sorted":      {[]idrange.Span{{First: 4, Last: 5}, {First: 1, Last: 2}}, []idrange.Span{{First: 1, Last: 2}, {First: 4, Last: 5}}},
		"adjacent spans are merged":      {[]idrange.Span{{First: 1, Last: 2}, {First: 3, Last: 4}}, []idrange.Span{{First: 1, Last: 4}}},
		"overlapping spans are merged":   {[]idrange.Span{{First: 1, Last: 3}, {First: 2, Last: 4}}, []idrange.Span{{First: 1, Last: 4}}},
		"a span within another vanishes": {[]idrange.Span{from(1), {First: 2, Last: 4}}, []idrange.Span{from(1)}},
	} {
		expect.List(t, "union", Union(tc.spans), tc.want, name)
	}
}
