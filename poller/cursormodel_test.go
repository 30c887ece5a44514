package poller

import (
	"context"
	"maps"
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
)

// TestCursorSeesEveryCommitOnce lets publishers draw ids, commit them late or not at all, while
// fetches and readings of the sequence's holders alternate. Aggregates are not locked, so late
// commits come within them too.
func TestCursorSeesEveryCommitOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := newCursorModel(t)
		for range 150 {
			m.step()
		}
		m.finish()
	})
}

// cursorModel is a table, a cursor that reads it, and what has been seen.
type cursorModel struct {
	*rapid.T
	db        *table
	c         cursor.Cursor
	seen      map[int64]bool // read and not to be read again
	ever      map[int64]bool // read at least once
	committed map[int64]int  // when
	clock     int
}

func newCursorModel(t *rapid.T) *cursorModel {
	return &cursorModel{
		T: t, db: &table{}, seen: map[int64]bool{}, ever: map[int64]bool{}, committed: map[int64]int{},
		c: cursor.New(1+below(3).Draw(t, "first page"), 6, true),
	}
}

func (m *cursorModel) step() {
	switch below(12).Draw(m.T, "step") {
	case 0:
		return
	case 1, 2:
		m.draw(m.db.begin(tableKey(below(3).Draw(m.T, "aggregate"))))
	case 3:
		if n := len(m.db.open); n > 0 {
			m.draw(m.db.open[below(n).Draw(m.T, "transaction")])
		}
	case 4, 5, 6:
		m.end(below(8).Draw(m.T, "roll back") == 7)
	case 7:
		m.publish()
	case 8:
		m.foreign()
	default:
		m.fetch(true)
	}
	if id, passed := m.db.passedOpen(&m.c); passed {
		m.Fatalf("the cursor has passed %d, which is not committed", id)
	}
}

func (m *cursorModel) draw(tx *transaction) {
	m.Logf("%s draws %d of %d", tx.name, m.db.draw(tx, 1), tx.key.ID[15])
}

func (m *cursorModel) end(rollback bool) {
	n := len(m.db.open)
	if n == 0 {
		return
	}
	tx := m.db.open[below(n).Draw(m.T, "transaction")]
	if rollback {
		m.Logf("%s rolls back", tx.name)
		m.db.rollback(tx)
		return
	}
	m.commit(tx)
}

func (m *cursorModel) commit(tx *transaction) {
	m.Logf("%s commits", tx.name)
	m.clock++
	for _, r := range tx.drawn {
		m.committed[r.id] = m.clock
	}
	m.db.commit(tx)
}

// publish has an event that was seen disappear from the unpublished ones.
func (m *cursorModel) publish() {
	for _, r := range m.db.visible(cursor.Span{First: 1, Last: math.MaxInt64}) {
		if m.ever[r.id] && rapid.Bool().Draw(m.T, "publish") {
			m.Logf("%d is published", r.id)
			r.published = true
		}
	}
}

// foreign commits a row whose id the sequence has not reached.
func (m *cursorModel) foreign() {
	id := m.db.lastValue + 2 + int64(below(10).Draw(m.T, "ahead"))
	if m.db.taken(id) {
		return
	}
	tx := m.db.begin(tableKey(below(3).Draw(m.T, "aggregate")))
	m.db.insert(tx, id, 1)
	m.Logf("foreign id %d", id)
	m.commit(tx)
}

// fetch does what the loop does: late commits first, then what fits of the page, then the holders.
func (m *cursorModel) fetch(random bool) (short bool) {
	rewind := false
	left := 0
	limit := m.c.PageSize()
	if random {
		limit = 1 + below(limit).Draw(m.T, "limit")
		rewind = below(8).Draw(m.T, "rewind") == 7
	}
	if m.c.NeedsSpans() {
		m.c.SetSpans([]cursor.Span{{First: m.c.At() + 1, Last: math.MaxInt64}}, true)
	}
	page, _ := m.db.Page(context.Background(), fetch.Request{Gaps: m.c.Gaps(), Spans: m.c.Spans(), Limit: limit})
	if random && below(4).Draw(m.T, "meanwhile") == 3 {
		m.end(false)
	}
	if ended, _ := m.db.Ended(context.Background(), m.c.Apart()); len(ended) > 0 {
		m.Logf("%v have ended", ended)
		m.c.Ended(ended)
		return false
	}
	if random && len(page.Rows) > 0 {
		left = max(0, below(8).Draw(m.T, "left")+len(page.Rows)-7)
	}
	late := m.c.Late(page.Below)
	if len(late) > 0 && rewind {
		m.c.Rewind(late[0] - 1)
		m.forget()
		m.Logf("rewound to %d", m.c.At())
		return false
	}
	m.see(late)
	m.c.Seen(late)
	ids := make([]int64, len(page.Rows))
	for i, r := range page.Rows {
		ids[i] = r.ID
	}
	taken := len(ids) - left
	m.see(ids[:taken])
	short = m.c.Scanned(ids, taken, limit)
	m.Logf("fetched %d of %d: late %v, new %v, up to %d, watermark %d", taken, limit, late, ids, m.c.At(), m.c.Sure())
	if short && left > 0 || len(page.Rows) == limit && short {
		m.Fatalf("a page of %d rows, of which %d were left, counts as short of %d", len(page.Rows), left, limit)
	}
	if m.c.WantsReading() {
		m.readSequence(random)
	}
	m.forget()
	return short
}

// readSequence reads its last value first, and then the holders.
func (m *cursorModel) readSequence(random bool) {
	lastValue := m.db.lastValue
	for random && rapid.Bool().Draw(m.T, "meanwhile") {
		if rapid.Bool().Draw(m.T, "draw") {
			m.draw(m.db.begin(tableKey(below(3).Draw(m.T, "aggregate"))))
		} else {
			m.end(false)
		}
	}
	m.c.Sequence(lastValue, m.db.holders())
	if random && below(4).Draw(m.T, "slow") == 3 {
		xids := map[string]string{}
		for _, tx := range m.db.holders() {
			if rapid.Bool().Draw(m.T, "set apart") {
				xids[tx] = tx
			}
		}
		m.Logf("set apart %v", xids)
		m.c.SetApart(xids)
	}
}

// see checks what comes to be seen, in the order in which it is handed on.
func (m *cursorModel) see(ids []int64) {
	for _, id := range ids {
		if m.seen[id] {
			m.Fatalf("%d is seen twice", id)
		}
		r := m.db.record(id)
		for _, earlier := range m.db.records {
			if earlier.key == r.key && earlier.id < id && m.committed[earlier.id] <= m.committed[id] && !m.ever[earlier.id] {
				m.Fatalf("%d is seen before %d of its aggregate, which was committed first", id, earlier.id)
			}
		}
		m.seen[id] = true
		m.ever[id] = true
	}
}

// forget allows what is above the position to be seen again.
func (m *cursorModel) forget() {
	maps.DeleteFunc(m.seen, func(id int64, _ bool) bool { return id > m.c.At() })
}

// finish ends all transactions, reads to the end and twice more: then everything has been seen.
func (m *cursorModel) finish() {
	m.Log("finish")
	for len(m.db.open) > 0 {
		m.commit(m.db.open[0])
	}
	for !m.fetch(false) {
	}
	m.fetch(false)
	m.fetch(false)
	for _, r := range m.db.records {
		if !m.ever[r.id] {
			m.Fatalf("%d has never been seen", r.id)
		}
	}
	upTo := min(m.c.At(), m.db.lastValue)
	low := m.c.Sure()
	for id := upTo + 1; id <= low; id++ {
		if !m.db.taken(id) {
			m.Fatalf("the watermark is %d, and %d is not even taken", low, id)
		}
	}
	if low < upTo {
		m.Fatalf("at rest the watermark is %d, the cursor %d", low, upTo)
	}
	if left := m.c.Gaps(); len(left) > 0 && left[0].First <= upTo {
		m.Fatalf("there are still gaps, %v, and the watermark is %d", left, m.c.Sure())
	}
}
