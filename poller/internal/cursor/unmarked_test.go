package cursor

import (
	"testing"

	"github.com/outbox/outbox/internal/testrig/expect"
)

func TestFetchOfUnmarkedSpans(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		spans    []Span
		complete bool
		fetched  []int64

		position          int64
		gaps, left        []Span
		atEnd, needsSpans bool
	}{
		"only unmarked ids become gaps": {
			spans: []Span{{2, 4}, {7, 7}, from(10)}, complete: true, fetched: []int64{3, 11},
			position: 11, gaps: []Span{{2, 2}, {4, 4}, {7, 7}, {10, 10}}, left: []Span{from(12)}, atEnd: true,
		},
		"a short page skips the marked ids that follow": {
			spans: []Span{{2, 2}, from(10)}, complete: true, fetched: []int64{2},
			position: 9, left: []Span{from(10)}, atEnd: true,
		},
		"a full page skips nothing": {
			spans: []Span{{1, 5}, {8, 9}}, fetched: []int64{1, 2, 3, 4},
			position: 4, left: []Span{{5, 5}, {8, 9}},
		},
		"the end of a partial list is not the end of the table": {
			spans: []Span{{2, 2}, {5, 5}}, fetched: []int64{2},
			position: 5, gaps: []Span{{5, 5}}, needsSpans: true,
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
	r.expectGaps([]Span{{1, 1}, {3, 3}}, "a fetch would repeat the marked event 2")
	expect.Equal(t, "NeedsSpans", r.NeedsSpans(), false, "no id above the position was marked")
	r.RecordMark(5)
	expect.Equal(t, "NeedsSpans", r.NeedsSpans(), true, "a fetch would repeat the marked event 5")
	r.fetch()
	r.ForgetSpans()
	expect.Equal(t, "NeedsSpans", r.NeedsSpans(), true, "the spans were forgotten")
}

func TestTail(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		spans []Span
		after int64
		ok    bool
	}{
		"one open-ended span is a tail": {[]Span{from(5)}, 4, true},
		"adjacent spans count as one":   {[]Span{{3, 4}, from(5)}, 2, true},
		"a tail contains no marked id":  {spans: []Span{{3, 3}, from(5)}},
		"a tail has no end":             {spans: []Span{{3, 9}}},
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
	for name, tc := range map[string]struct{ spans, want []Span }{
		"separate spans are sorted":      {[]Span{{4, 5}, {1, 2}}, []Span{{1, 2}, {4, 5}}},
		"adjacent spans are merged":      {[]Span{{1, 2}, {3, 4}}, []Span{{1, 4}}},
		"overlapping spans are merged":   {[]Span{{1, 3}, {2, 4}}, []Span{{1, 4}}},
		"a span within another vanishes": {[]Span{from(1), {2, 4}}, []Span{from(1)}},
	} {
		expect.List(t, "union", Union(tc.spans), tc.want, name)
	}
}
