package cursor

import (
	"math"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
)

// fullPage is the row limit of a [reader]'s fetches.
const fullPage = 4

// reader drives a cursor as the fetch loop does.
type reader struct {
	Cursor
	t *testing.T
}

func newReader(t *testing.T) *reader { return &reader{Cursor: New(fullPage, fullPage), t: t} }

// scenario runs test with a new reader, as a parallel subtest.
func scenario(t *testing.T, name string, test func(*testing.T, *reader)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(t, newReader(t))
	})
}

// from returns the span of all ids from first on.
func from(first int64) idrange.Span { return idrange.Span{First: first, Last: math.MaxInt64} }

// fetch records a page whose rows were all queued. Unless the test has set spans, no id is marked.
func (r *reader) fetch(ids ...int64) (atEnd bool) {
	if r.NeedsSpans() {
		r.SetSpans([]idrange.Span{from(r.Position() + 1)}, true)
	}
	return r.RecordPage(ids, len(ids), fullPage)
}

// prove reads the sequence and fetches once more. Without holders, that advances the watermark.
func (r *reader) prove(lastValue int64, holders ...string) {
	r.RecordSequence(lastValue, holders)
	r.fetch()
}

func (r *reader) expectPosition(want int64, why string) {
	r.t.Helper()
	expect.Equal(r.t, "position", r.Position(), want, why)
}

func (r *reader) expectWatermark(want int64, why string) {
	r.t.Helper()
	expect.Equal(r.t, "watermark", r.SafeWatermark(), want, why)
}

func (r *reader) expectGaps(want []idrange.Span, why string) {
	r.t.Helper()
	expect.List(r.t, "gaps", r.Gaps(), want, why)
}

// needs lists the statements that would advance the watermark.
type needs struct{ fetch, sequenceRead bool }

func (r *reader) expectNeeds(want needs, why string) {
	r.t.Helper()
	expect.Equal(r.t, "needs", needs{r.NeedsFetch(), r.NeedsSequenceRead()}, want, why)
}
