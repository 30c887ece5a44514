package cursor

// Cursor is the forward position of one subscriber: up to where it has been scanned, what is
// known about late commits below, and how much to fetch next. It is pure.
//
// A fetch reads the new rows (id > position) and, in the same snapshot, what has appeared in the
// gaps: the ids between the watermark and the position that have not been seen. Published rows
// leave dead entries in the partial index; the cursor and the gaps are why a fetch does not have to
// walk over them. Where there is no gap, nothing can appear, and the watermark is the position.
type Cursor struct {
	position  int64
	watermark watermark
	unseen    gaps
	ahead     unmarked
	merges    bool // many gaps may become one, since an index hides the marked rows between them
	page      pageSize
	atEnd     bool // the last page was short

	oldestGap int64 // the first id of the lowest gap above the watermark
	gapAge    int   // fetches that have found it the lowest

	reopened     bool  // a transaction that was set apart has ended: see ended
	reopenedFrom int64 // none of the ids up to there was its
}

// New returns a cursor at the start, whose pages grow from first to most rows. With merges,
// a fetch may read over the marked rows between gaps.
func New(first, most int, merges bool) Cursor {
	return Cursor{page: pageSize{first: first, most: most}, merges: merges}
}

// At returns up to which id the table has been scanned.
func (c *Cursor) At() int64 { return c.position }

// PageSize returns how many rows the next fetch should ask for.
func (c *Cursor) PageSize() int { return c.page.size() }

// Expected returns how many rows a page of limit rows will probably have.
func (c *Cursor) Expected(limit int) int { return c.page.expected(limit) }

// Slow returns the transactions that the watermark has been waiting for too long.
func (c *Cursor) Slow() []string { return c.watermark.slow() }

// SetApart makes the watermark wait no longer for the transactions whose xid is known.
func (c *Cursor) SetApart(xids map[string]string) { c.watermark.setApart(xids) }

// maxGaps bounds how many gaps a fetch tells apart. Transactions that were rolled back leave them,
// until the watermark has passed.
const maxGaps = 1000

// Gaps returns the ids below the position at which a late commit can appear.
func (c *Cursor) Gaps() []Span {
	if c.reopened {
		return c.unseen.above(min(c.reopenedFrom, c.watermark.low))
	}
	list := c.unseen.above(c.watermark.low)
	if n := len(list); n > maxGaps && c.merges {
		return []Span{{list[0].First, list[n-1].Last}}
	}
	return list
}

// Apart returns the transactions that the watermark does not wait for. Ask after each fetch which
// of them have ended, and drop the fetch if one has.
func (c *Cursor) Apart() (xids []string) {
	for _, a := range c.watermark.apart {
		xids = append(xids, a.xid)
	}
	return xids
}

// Ended takes in that some of them have ended. The next fetch looks where they can have left
// events.
func (c *Cursor) Ended(xids []string) {
	from := c.watermark.ended(xids)
	if c.reopened {
		from = min(from, c.reopenedFrom)
	}
	c.reopened = true
	c.reopenedFrom = from
}

// Late returns the late commits among the unpublished ids that a fetch found in the gaps. They come
// before the fetch's new rows: an event that was committed before a later one of its aggregate was
// even drawn can be seen together with it. Take them in and call seen, or rewind.
func (c *Cursor) Late(below []int64) []int64 { return c.unseen.late(below) }

// Seen marks late commits as taken in.
func (c *Cursor) Seen(late []int64) { c.unseen.fill(late) }

// Scanned takes in a fetch whose late commits have been taken in: the ids of the new rows, rising,
// of which the caller used so many (the rest did not fit and are scanned again) and had asked for
// limit. It reports whether the page was short: nothing is left to fetch. Before the next fetch the
// sequence may have to be read: see wantsReading.
func (c *Cursor) Scanned(new []int64, taken, limit int) (short bool) {
	c.watermark.fetched()
	c.reopened = false
	exhausted := taken == len(new) && len(new) < limit
	c.advance(new[:taken], exhausted)
	c.atEnd = exhausted && c.ahead.complete
	if len(c.unseen.above(c.watermark.low)) == 0 {
		c.watermark.complete(c.position)
	}
	c.trim()
	c.ageGaps()
	c.page.after(limit, exhausted, taken < len(new))
	c.page.last = len(new)
	return c.atEnd
}

// ageGaps counts the fetches for which the lowest gap has stayed the same.
func (c *Cursor) ageGaps() {
	open := c.unseen.above(c.watermark.low)
	switch {
	case len(open) == 0:
		c.gapAge = 0
	case open[0].First == c.oldestGap:
		c.gapAge++
	default:
		c.oldestGap = open[0].First
		c.gapAge = 1
	}
}

// lastingGap is how many fetches a gap must outlive to count as more than a commit on its way.
const lastingGap = 8

// GapLasts reports whether fetches keep looking into the same gap. Only the watermark may end that.
func (c *Cursor) GapLasts() bool { return c.gapAge > lastingGap }

// WantsFetch reports whether a fetch would close the cursor, also if it finds nothing.
func (c *Cursor) WantsFetch() bool { return c.watermark.confirming || c.reopened }

// Sure returns up to which id everything has been seen, whoever ends.
func (c *Cursor) Sure() int64 {
	low := c.watermark.sure()
	if c.reopened {
		low = min(low, c.reopenedFrom)
	}
	return low
}

// trim forgets the gaps that nobody can fill any more, and those above the position.
func (c *Cursor) trim() {
	c.unseen.trim(c.Sure(), c.position)
	if c.merges {
		c.unseen.thin()
	}
}

// WantsReading reports whether a reading of the sequence would tell something new.
func (c *Cursor) WantsReading() bool { return c.watermark.wantsReading(c.position) }

// Sequence takes in a reading of the sequence that started after the last fetch had been taken in.
// It reports whether the sequence was set back: then everything is to be read again.
func (c *Cursor) Sequence(lastValue int64, holders []string) (setBack bool) {
	if c.watermark.read(c.position, lastValue, holders) {
		c.Rewind(0)
		return true
	}
	if c.Above(lastValue) {
		// An id that the sequence never gave out must not carry the cursor over those that it will
		// give out.
		c.Rewind(lastValue)
	}
	return false
}

// Above reports whether the last fetch has ended at an id that the sequence, read after it, had not
// given out: somebody chose it, or the sequence did not come along with the rows.
func (c *Cursor) Above(lastValue int64) bool { return c.atEnd && lastValue < c.position }

// Rewind takes the cursor back, so that the next fetch reads everything after id again. The
// sequence gives out no id below 1, so no late commit is expected there.
func (c *Cursor) Rewind(id int64) {
	c.position = min(c.position, id)
	c.ahead = unmarked{}
	c.watermark.rewind(max(id, 0))
	c.trim()
}

// pageSize is how many rows a fetch asks for: few at first, twice as many after each full page, few
// again after a short one, so that a backlog is read in large pages and a single event in a small
// one. The fewer the rows, the more bytes each may have: after a page that was cut because a row
// had more, it is a quarter, down to the one row that always fits.
type pageSize struct {
	first, most int
	current     int // 0: first
	last        int // rows that the last page had
}

func (p *pageSize) size() int {
	if p.current == 0 {
		return p.first
	}
	return p.current
}

// expected is how many rows a page of limit rows will have: a few more than the last one, and all
// of them once the pages before it were full.
func (p *pageSize) expected(limit int) int {
	if p.current <= p.first {
		return min(limit, p.last+4)
	}
	return limit
}

// after takes in a page of limit rows that was short, or cut.
func (p *pageSize) after(limit int, short, cut bool) {
	switch {
	case cut:
		p.current = max(1, limit/4)
	case short:
		p.current = 0
	case limit >= p.size():
		p.current = min(2*p.size(), p.most)
	}
}
