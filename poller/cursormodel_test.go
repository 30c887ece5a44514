package poller

import (
	"context"
	"maps"
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
)

// TestCursorSeesEveryCommitOnce interleaves fetches with publishers that commit out of id order or
// roll back. The publishers do not lock aggregates, so commits are reordered within an aggregate
// too.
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

// cursorModel drives a cursor over an in-memory table, and records which ids it has returned.
type cursorModel struct {
	*rapid.T
	db        *modelDB
	c         cursor.Cursor
	seen      map[int64]bool // ids that must not be returned again
	everSeen  map[int64]bool // ids returned at least once
	committed map[int64]int  // the value of clock at each id's commit
	clock     int
}

func newCursorModel(t *rapid.T) *cursorModel {
	return &cursorModel{
		T:         t,
		db:        &modelDB{},
		seen:      map[int64]bool{},
		everSeen:  map[int64]bool{},
		committed: map[int64]int{},
		c:         cursor.New(1+uniform(3).Draw(t, "first page"), 6),
	}
}

func (m *cursorModel) step() {
	switch uniform(11).Draw(m.T, "step") {
	case 0:
		return
	case 1, 2:
		m.insert(m.db.begin(aggregateKey(uniform(3).Draw(m.T, "aggregate"))))
	case 3:
		if n := len(m.db.open); n > 0 {
			m.insert(m.db.open[uniform(n).Draw(m.T, "transaction")])
		}
	case 4, 5, 6:
		m.endTransaction(uniform(8).Draw(m.T, "roll back") == 7)
	case 7:
		m.commitForeignID()
	default:
		m.fetch(true)
	}
	if id, passed := m.db.skippedOpenID(&m.c); passed {
		m.Fatalf("the cursor has passed %d, which is not committed", id)
	}
}

func (m *cursorModel) insert(tx *transaction) {
	id := m.db.insertNext(tx, 1)
	m.Logf("%s allocates id %d for aggregate %d", tx.name, id, tx.key.ID[15])
}

func (m *cursorModel) endTransaction(rollback bool) {
	n := len(m.db.open)
	if n == 0 {
		return
	}
	tx := m.db.open[uniform(n).Draw(m.T, "transaction")]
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
	for _, r := range tx.rows {
		m.committed[r.id] = m.clock
	}
	m.db.commit(tx)
}

// commitForeignID commits a row whose id the sequence has not reached.
func (m *cursorModel) commitForeignID() {
	id := m.db.lastValue + 2 + int64(uniform(10).Draw(m.T, "ahead"))
	if m.db.taken(id) {
		return
	}
	tx := m.db.begin(aggregateKey(uniform(3).Draw(m.T, "aggregate")))
	m.db.insert(tx, id, 1)
	m.Logf("foreign id %d", id)
	m.commit(tx)
}

// fetch mimics the fetch loop. It processes late commits, then the new rows that fit, and then
// reads the sequence. With random, it also varies the limits and interleaves other transactions.
func (m *cursorModel) fetch(random bool) (short bool) {
	rewind := false
	left := 0
	limit := m.c.PageSize()
	if random {
		limit = 1 + uniform(limit).Draw(m.T, "limit")
		rewind = uniform(8).Draw(m.T, "rewind") == 7
	}
	if m.c.NeedsSpans() {
		m.c.SetSpans([]idrange.Span{{First: m.c.Position() + 1, Last: math.MaxInt64}}, true)
	}
	page, _ := m.db.Page(context.Background(), fetch.Request{Gaps: m.c.Gaps(), Spans: m.c.Spans(), Limit: limit})
	if random && uniform(4).Draw(m.T, "meanwhile") == 3 {
		m.endTransaction(false)
	}
	if ended, _ := m.db.Ended(context.Background(), m.c.Detached()); len(ended) > 0 {
		m.Logf("%v have ended", ended)
		m.c.RecordEnded(ended)
		return false
	}
	if random && len(page.Rows) > 0 {
		left = max(0, uniform(8).Draw(m.T, "left")+len(page.Rows)-7)
	}
	late := m.c.LateCommits(page.LateIDs)
	if len(late) > 0 && rewind {
		m.c.Rewind(late[0] - 1)
		m.forget()
		m.Logf("rewound to %d", m.c.Position())
		return false
	}
	m.see(late)
	m.c.FillGaps(late)
	ids := make([]int64, len(page.Rows))
	for i, r := range page.Rows {
		ids[i] = r.ID
	}
	taken := len(ids) - left
	m.see(ids[:taken])
	short = m.c.RecordPage(ids, taken, limit)
	m.Logf("fetched %d of %d: late %v, new %v, up to %d, watermark %d", taken, limit, late, ids, m.c.Position(), m.c.SafeWatermark())
	if short && left > 0 || len(page.Rows) == limit && short {
		m.Fatalf("a page of %d rows, of which %d were left, counts as short of %d", len(page.Rows), left, limit)
	}
	if m.c.NeedsSequenceRead() {
		m.readSequence(random)
	}
	m.forget()
	return short
}

// readSequence reads the last value and then the lock holders. As in PostgreSQL, other sessions can
// act between the two reads.
func (m *cursorModel) readSequence(random bool) {
	lastValue := m.db.lastValue
	for random && rapid.Bool().Draw(m.T, "meanwhile") {
		if rapid.Bool().Draw(m.T, "draw") {
			m.insert(m.db.begin(aggregateKey(uniform(3).Draw(m.T, "aggregate"))))
		} else {
			m.endTransaction(false)
		}
	}
	m.c.RecordSequence(lastValue, m.db.holders())
	if random && uniform(4).Draw(m.T, "slow") == 3 {
		xids := map[string]string{}
		for _, tx := range m.db.holders() {
			if rapid.Bool().Draw(m.T, "detach") {
				xids[tx] = tx
			}
		}
		m.Logf("detach %v", xids)
		m.c.Detach(xids)
	}
}

// see records that ids were returned in this order. It fails on a duplicate or a reordering.
func (m *cursorModel) see(ids []int64) {
	for _, id := range ids {
		if m.seen[id] {
			m.Fatalf("%d is seen twice", id)
		}
		r := m.db.record(id)
		for _, earlier := range m.db.records {
			if earlier.key == r.key && earlier.id < id && m.committed[earlier.id] <= m.committed[id] && !m.everSeen[earlier.id] {
				m.Fatalf("%d is seen before %d of its aggregate, which was committed first", id, earlier.id)
			}
		}
		m.seen[id] = true
		m.everSeen[id] = true
	}
}

// forget allows the ids above the cursor to be returned again, as they are after a rewind.
func (m *cursorModel) forget() {
	maps.DeleteFunc(m.seen, func(id int64, _ bool) bool { return id > m.c.Position() })
}

// finish commits all transactions, reads to the end, and fetches twice more to advance the
// watermark. By then every event must have been returned, and no gap may remain.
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
		if !m.everSeen[r.id] {
			m.Fatalf("%d has never been seen", r.id)
		}
	}
	upTo := min(m.c.Position(), m.db.lastValue)
	low := m.c.SafeWatermark()
	for id := upTo + 1; id <= low; id++ {
		if !m.db.taken(id) {
			m.Fatalf("the watermark is %d, and %d is not even taken", low, id)
		}
	}
	if low < upTo {
		m.Fatalf("at rest the watermark is %d, the cursor %d", low, upTo)
	}
	if left := m.c.Gaps(); len(left) > 0 && left[0].First <= upTo {
		m.Fatalf("there are still gaps, %v, and the watermark is %d", left, m.c.SafeWatermark())
	}
}
