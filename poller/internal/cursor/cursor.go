package cursor

import (
	"cmp"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// Cursor is one subscriber's read position in events.outbox. It also tracks the gaps: the ids below
// the position that no fetch has returned, where an open transaction can still commit an event.
//
// Each fetch reads the rows above the position and, in the same snapshot, any rows in the gaps.
// Those rows are called late commits. Scanning from the start instead would visit the dead index
// entries of all published rows. A gap is dropped once it lies below the [watermark], the id at or
// below which no more events can appear.
type Cursor struct {
	position  int64
	watermark watermark
	unseen    gaps
	ahead     unmarked
	page      pageSize
	atEnd     bool // the last fetch reached the end of the table

	oldestGap int64 // the first id of the lowest gap above the watermark
	gapAge    int   // number of consecutive fetches with the same oldestGap

	// After a detached transaction has ended, the next fetch must recheck all gaps above
	// reopenedFrom. See [Cursor.RecordEnded].
	reopened     bool
	reopenedFrom int64
}

// New returns a cursor at position 0, whose page size grows from initialRows to maxRows.
func New(initialRows, maxRows int) Cursor {
	return Cursor{page: pageSize{initial: initialRows, maximum: maxRows}}
}

// Position returns the highest id scanned so far.
func (c *Cursor) Position() int64 { return c.position }

// PageSize returns how many rows the next fetch should ask for.
func (c *Cursor) PageSize() int { return c.page.size() }

// ExpectedRows returns how many rows a page of limit rows will probably have.
func (c *Cursor) ExpectedRows(limit int) int { return c.page.expected(limit) }

// SlowHolders returns the transactions that have been delaying the watermark for too long.
func (c *Cursor) SlowHolders() []string { return c.watermark.slow() }

// Detach stops the watermark from waiting for long-running transactions. xids maps entries of
// [Cursor.SlowHolders] to their transaction ids. The caller must then watch for those transactions
// to end; see [Cursor.Detached].
func (c *Cursor) Detach(xids map[string]string) { c.watermark.detach(xids) }

// Gaps returns the ids below the position at which a late commit can appear.
func (c *Cursor) Gaps() []idrange.Span {
	if c.reopened {
		return c.unseen.above(min(c.reopenedFrom, c.watermark.low))
	}
	return c.unseen.above(c.watermark.low)
}

// Detached returns the ids of the transactions that the watermark does not wait for. After each
// fetch, the caller must check whether any of them has ended. If so, it must drop the fetch and
// call [Cursor.RecordEnded].
func (c *Cursor) Detached() (xids []string) {
	for _, tx := range c.watermark.detached {
		xids = append(xids, tx.xid)
	}
	return xids
}

// RecordEnded records that detached transactions have ended. The next fetch rechecks the gaps that
// they may have filled.
func (c *Cursor) RecordEnded(xids []string) {
	from := c.watermark.removeDetached(xids)
	if c.reopened {
		from = min(from, c.reopenedFrom)
	}
	c.reopened = true
	c.reopenedFrom = from
}

// LateCommits returns those of ids that lie in a gap. The caller must queue them before the new
// rows of the same fetch, which may include later events of the same aggregates. It then calls
// [Cursor.FillGaps], or [Cursor.Rewind] if it could not queue them.
func (c *Cursor) LateCommits(ids []int64) []int64 { return c.unseen.late(ids) }

// FillGaps removes the ids of late commits from the gaps.
func (c *Cursor) FillGaps(late []int64) { c.unseen.fill(late) }

// RecordPage advances the cursor after a fetch, and reports whether the fetch reached the end of
// the table. ids are the new rows in ascending order, and limit is the number of rows requested.
// taken is how many of them the caller has queued; the rest will be fetched again.
//
// Process the fetch's late commits before this call, and check [Cursor.NeedsSequenceRead] after it.
func (c *Cursor) RecordPage(ids []int64, taken, limit int) (atEnd bool) {
	c.watermark.recordFetch()
	c.reopened = false
	exhausted := taken == len(ids) && len(ids) < limit
	c.advance(ids[:taken], exhausted)
	c.atEnd = exhausted && c.ahead.complete
	if len(c.unseen.above(c.watermark.low)) == 0 {
		c.watermark.advanceTo(c.position)
	}
	c.trim()
	c.ageGaps()
	c.page.adjust(limit, exhausted, taken < len(ids))
	c.page.lastRows = len(ids)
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

// lastingGapFetches is the age beyond which a gap is probably not just a commit in progress.
const lastingGapFetches = 8

// HasLastingGap reports whether the same gap has survived many fetches. It may stem from a
// rollback, in which case only advancing the watermark removes it.
func (c *Cursor) HasLastingGap() bool { return c.gapAge > lastingGapFetches }

// NeedsFetch reports whether a fetch would advance the watermark, even if it finds no rows.
func (c *Cursor) NeedsFetch() bool { return c.watermark.confirming || c.reopened }

// SafeWatermark returns the id at or below which no event can appear any more, not even from a
// detached transaction.
func (c *Cursor) SafeWatermark() int64 {
	low := c.watermark.safe()
	if c.reopened {
		low = min(low, c.reopenedFrom)
	}
	return low
}

// trim drops the gaps that no transaction can fill any more, and those above the position.
func (c *Cursor) trim() {
	c.unseen.trim(c.SafeWatermark(), c.position)
}

// NeedsSequenceRead reports whether reading the id sequence could advance the watermark.
func (c *Cursor) NeedsSequenceRead() bool { return c.watermark.needsRead(c.position) }

// RecordSequence applies a read of the id sequence, which must have started after the last call to
// [Cursor.RecordPage]. It reports whether the sequence was set back. In that case it has rewound
// the cursor to the start.
func (c *Cursor) RecordSequence(lastValue int64, holders []string) (setBack bool) {
	setBack = c.watermark.recordRead(c.position, lastValue, holders)
	if setBack {
		c.Rewind(0)
		return true
	}
	if c.AboveSequence(lastValue) {
		// The cursor must not skip the ids that the sequence has yet to allocate.
		c.Rewind(lastValue)
	}
	return false
}

// AboveSequence reports whether the table ends at an id above the sequence's lastValue. That
// happens if a row was inserted with an explicit id, or rows were copied without the sequence.
func (c *Cursor) AboveSequence(lastValue int64) bool { return c.atEnd && lastValue < c.position }

// Rewind makes the next fetch read everything after id again. The watermark does not go below 0,
// because the sequence allocates only positive ids.
func (c *Cursor) Rewind(id int64) {
	c.position = min(c.position, id)
	c.ahead = unmarked{}
	c.watermark.rewind(max(id, 0))
	c.trim()
}

// pageSize adapts the number of rows per fetch. It doubles after a full page and resets after a
// short one, so a backlog is read in large pages and a single event in a small one.
//
// The rows of a page share a byte budget. If a page is truncated because a payload exceeds its
// share, the size drops to a quarter. A page of one row accepts any payload.
type pageSize struct {
	initial, maximum int
	current          int // 0 means initial
	lastRows         int // number of rows in the previous page
}

func (p *pageSize) size() int { return cmp.Or(p.current, p.initial) }

// expected estimates the number of rows in the next page: limit during a backlog, and otherwise a
// few more than in the previous page.
func (p *pageSize) expected(limit int) int {
	if p.current <= p.initial {
		return min(limit, p.lastRows+4)
	}
	return limit
}

// adjust sets the next size after a fetch that requested limit rows.
func (p *pageSize) adjust(limit int, short, truncated bool) {
	switch {
	case truncated:
		p.current = max(1, limit/4)
	case short:
		p.current = 0
	case limit >= p.size():
		p.current = min(2*p.size(), p.maximum)
	}
}
