package cursor

import (
	"cmp"
	"math"
	"slices"
)

// unmarked has the ids above the cursor at which the subscriber has no bit: a fetch reads only
// those. The list can end early, and is read again when the cursor gets there.
type unmarked struct {
	known    bool
	spans    gaps
	complete bool // no span follows
}

// NeedsSpans reports whether the unmarked ids have to be read before the next fetch.
func (c *Cursor) NeedsSpans() bool { return !c.ahead.known }

// SetSpans takes in the first unmarked spans above the position, in rising order.
func (c *Cursor) SetSpans(spans []Span, complete bool) {
	c.ahead = unmarked{known: true, spans: Union(spans), complete: complete}
}

// Spans returns where the next fetch finds new rows.
func (c *Cursor) Spans() []Span { return c.ahead.spans }

// Tail returns the id after which all ids are to be read, if no bit is among them.
func (c *Cursor) Tail() (after int64, ok bool) {
	if s := c.ahead.spans; len(s) == 1 && s[0].Last == math.MaxInt64 {
		return s[0].First - 1, true
	}
	return 0, false
}

// Marked takes in a bit that was set. One above the position or in a gap comes from a reload of its
// lane. A fetch does not look at bits, so it must not ask for that id any more.
func (c *Cursor) Marked(id int64) {
	if id > c.position {
		c.ahead = unmarked{}
		return
	}
	c.unseen.fill([]int64{id})
}

// advance moves the position over the ids of new rows. The other unmarked ids become gaps. If the
// fetch has exhausted the spans, the position also passes the bits that follow those rows.
func (c *Cursor) advance(ids []int64, exhausted bool) {
	if len(ids) > 0 {
		c.position = ids[len(ids)-1]
	}
	if n := len(c.ahead.spans); exhausted && n > 0 {
		if last := c.ahead.spans[n-1]; c.ahead.complete {
			c.position = max(c.position, last.First-1, 0)
		} else {
			c.position = last.Last
		}
	}
	for _, s := range c.ahead.spans {
		if s.First > c.position {
			break
		}
		after := s.First - 1
		last := min(s.Last, c.position)
		n := 0
		for n < len(ids) && ids[n] <= last {
			n++
		}
		c.unseen.passed(after, ids[:n])
		if n > 0 {
			after = ids[n-1]
			ids = ids[n:]
		}
		if after < last {
			c.unseen = append(c.unseen, Span{after + 1, last})
		}
	}
	c.ahead.spans = c.ahead.spans.above(c.position)
	c.ahead.known = c.ahead.complete || len(c.ahead.spans) > 0
}

// Union sorts spans and joins those that touch. It uses the list's memory.
func Union(list []Span) []Span {
	slices.SortFunc(list, func(a, b Span) int { return cmp.Compare(a.First, b.First) })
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
