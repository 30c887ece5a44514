package cursor

import (
	"cmp"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// unmarked lists the ids above the cursor that the subscriber has not processed, according to its
// bits in events.outbox_mark. A fetch reads only those ids. The list may be partial. More of it is
// loaded when the cursor reaches its end.
type unmarked struct {
	loaded   bool
	spans    gaps
	complete bool // the database has no further spans
}

// NeedsSpans reports whether the unmarked ids have to be read before the next fetch.
func (c *Cursor) NeedsSpans() bool { return !c.ahead.loaded }

// SetSpans stores the next unmarked spans above the position. complete means that no more follow.
func (c *Cursor) SetSpans(spans []idrange.Span, complete bool) {
	c.ahead = unmarked{loaded: true, spans: Union(spans), complete: complete}
}

// Spans returns the id ranges in which the next fetch should look for new rows.
func (c *Cursor) Spans() []idrange.Span { return c.ahead.spans }

// Tail reports whether the unmarked ids form a single open-ended range. If so, it returns the id
// just before that range.
func (c *Cursor) Tail() (after int64, ok bool) {
	if s := c.ahead.spans; len(s) == 1 && s[0].Last == math.MaxInt64 {
		return s[0].First - 1, true
	}
	return 0, false
}

// RecordMark records that the subscriber's bit for id was set. If a reload of its aggregate found
// the event before a fetch did, the id can be above the cursor's position, or in a gap (a range of
// unseen ids below the position). Fetches do not check bits, so the cursor must stop requesting
// that id.
func (c *Cursor) RecordMark(id int64) {
	if id > c.position {
		c.ahead = unmarked{}
		return
	}
	c.unseen.fill([]int64{id})
}

// advance moves the position past the fetched ids. Unmarked ids that the fetch did not return
// become gaps. If the fetch has exhausted the spans, the position also skips the marked ids that
// follow.
func (c *Cursor) advance(ids []int64, exhausted bool) {
	if len(ids) > 0 {
		c.position = ids[len(ids)-1]
	}
	if n := len(c.ahead.spans); exhausted && n > 0 {
		last := c.ahead.spans[n-1]
		if c.ahead.complete {
			c.position = max(c.position, last.First-1, 0)
		} else {
			c.position = last.Last
		}
	}
	for _, s := range c.ahead.spans {
		if s.First > c.position {
			break // The spans are sorted, so the rest cannot add gaps.
		}
		after := s.First - 1
		last := min(s.Last, c.position)
		n := 0
		for n < len(ids) && ids[n] <= last {
			n++
		}
		c.unseen.addMissing(after, ids[:n])
		if n > 0 {
			after = ids[n-1]
			ids = ids[n:]
		}
		if after < last {
			c.unseen = append(c.unseen, idrange.Span{First: after + 1, Last: last})
		}
	}
	c.ahead.spans = c.ahead.spans.above(c.position)
	c.ahead.loaded = c.ahead.complete || len(c.ahead.spans) > 0
}

// Union sorts the spans and merges those that overlap or are adjacent. It modifies list in place.
func Union(list []idrange.Span) []idrange.Span {
	slices.SortFunc(list, func(a, b idrange.Span) int { return cmp.Compare(a.First, b.First) })
	joined := list[:0]
	for _, s := range list {
		if n := len(joined); n > 0 && s.First-1 <= joined[n-1].Last {
			joined[n-1].Last = max(joined[n-1].Last, s.Last)
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}
