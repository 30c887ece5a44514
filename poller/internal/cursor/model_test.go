package cursor

import (
	"maps"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// TestEveryCommitIsReadOnce interleaves fetches with transactions that commit out of id order, roll
// back, or stay open for long. Each committed event must be read once, and after all lower ids that
// the same snapshot shows.
func TestEveryCommitIsReadOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := &model{T: t, cursor: New(2, 6), rows: map[int64]rowState{}, open: map[string][]int64{}}
		steps := []func(){m.fetch, m.publish, m.publish, m.readSequence, m.detach, m.reload, m.insertAboveSequence}
		for range 150 {
			steps[m.choose(len(steps), "step")]()
			m.expectReadUpTo(m.cursor.SafeWatermark())
		}
		m.finish()
	})
}

type rowState string

const (
	unused      rowState = ""
	uncommitted rowState = "uncommitted"
	rolledBack  rowState = "rolled back"
	unread      rowState = "committed but unread"
	marked      rowState = "marked"
)

// model is a table with its sequence and publishers, and a subscriber that marks what it reads.
type model struct {
	*rapid.T
	cursor    Cursor
	rows      map[int64]rowState
	highest   int64 // highest id in rows
	lastValue int64
	open      map[string][]int64 // the ids of each open transaction
	atRest    bool               // nothing disturbs the fetches any more
}

func (m *model) choose(n int, what string) int { return rapid.IntRange(0, n-1).Draw(m.T, what) }

func (m *model) sometimes(what string) bool { return !m.atRest && m.choose(4, what) == 3 }

func (m *model) holders() []string { return slices.Sorted(maps.Keys(m.open)) }

// publish begins, continues or ends a transaction.
func (m *model) publish() {
	holders := m.holders()
	i := m.choose(len(holders)+1, "transaction")
	switch {
	case i == len(holders):
		m.insert(strconv.FormatInt(m.lastValue, 10))
	case m.sometimes("insert more"):
		m.insert(holders[i])
	case m.sometimes("roll back"):
		m.end(holders[i], rolledBack)
	default:
		m.end(holders[i], unread)
	}
}

func (m *model) insert(tx string) {
	m.lastValue++
	for m.rows[m.lastValue] != unused {
		m.lastValue++
	}
	m.set(m.lastValue, uncommitted)
	m.open[tx] = append(m.open[tx], m.lastValue)
}

func (m *model) insertAboveSequence() {
	id := m.lastValue + 2 + int64(m.choose(5, "distance"))
	if m.rows[id] == unused && m.sometimes("explicit id") {
		m.set(id, unread)
	}
}

func (m *model) end(tx string, state rowState) {
	for _, id := range m.open[tx] {
		m.set(id, state)
	}
	delete(m.open, tx)
}

func (m *model) set(id int64, state rowState) {
	m.Logf("event %d is %s", id, state)
	m.rows[id] = state
	m.highest = max(m.highest, id)
}

// visible returns the committed ids in spans. Like a fetch, it does not check marks.
func (m *model) visible(spans ...idrange.Span) (ids []int64) {
	for _, s := range spans {
		for id := s.First; id <= min(s.Last, m.highest); id++ {
			if m.rows[id] == unread || m.rows[id] == marked {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

func (m *model) unreadIDs() []int64 {
	return slices.DeleteFunc(m.visible(from(1)), func(id int64) bool { return m.rows[id] == marked })
}

// reload reads an event without the cursor, as the reload of a lane does.
func (m *model) reload() {
	if ids := m.unreadIDs(); len(ids) > 0 {
		id := ids[m.choose(len(ids), "event")]
		m.set(id, marked)
		m.cursor.RecordMark(id)
	}
}

func (m *model) loadSpans() {
	var spans []idrange.Span
	for id := m.cursor.Position() + 1; id <= m.highest; id++ {
		if m.rows[id] != marked {
			spans = append(spans, idrange.Span{First: id, Last: id})
		}
	}
	if len(spans) > 0 && m.sometimes("partial list") {
		m.cursor.SetSpans(spans[:1+len(spans)/2], false)
		return
	}
	m.cursor.SetSpans(append(spans, from(m.highest+1)), true)
}

func (m *model) fetch() {
	c := &m.cursor
	if c.NeedsSpans() {
		m.loadSpans()
	}
	limit := c.PageSize()
	want := m.unreadIDs()
	late := c.LateCommits(m.visible(c.Gaps()...))
	page := m.visible(c.Spans()...)
	page = page[:min(len(page), limit)]
	if m.sometimes("publish during the fetch") {
		m.publish()
	}

	ended := slices.DeleteFunc(c.Detached(), func(tx string) bool { return m.open[tx] != nil })
	if len(ended) > 0 {
		c.RecordEnded(ended)
		return
	}
	if len(late) > 0 && m.sometimes("no room for late commits") {
		c.Rewind(late[0] - 1)
		return
	}
	taken := len(page)
	if m.sometimes("no room for the page") {
		taken /= 2
	}
	c.FillGaps(late)
	atEnd := c.RecordPage(page, taken, limit)

	got := slices.Concat(late, page[:taken])
	if !atEnd {
		want = want[:min(len(want), len(got))]
	}
	if !slices.Equal(got, want) {
		m.Fatalf("the fetch has read %v, want %v: those are the first unread events of its snapshot", got, want)
	}
	for _, id := range got {
		m.set(id, marked)
	}
}

// readSequence reads the last value and then the holders. Publishers can act between the two.
func (m *model) readSequence() {
	lastValue := m.lastValue
	for m.sometimes("publish during the read") {
		m.publish()
	}
	m.cursor.RecordSequence(lastValue, m.holders())
}

func (m *model) detach() {
	if holders := m.holders(); len(holders) > 0 {
		tx := holders[m.choose(len(holders), "slow transaction")]
		m.cursor.Detach(map[string]string{tx: tx})
	}
}

func (m *model) expectReadUpTo(watermark int64) {
	for id := int64(1); id <= watermark; id++ {
		if state := m.rows[id]; state != marked && state != rolledBack {
			m.Fatalf("watermark = %d, want less than %d: that id's state is %q", watermark, id, state)
		}
	}
}

// finish commits all transactions, and lets the cursor catch up.
func (m *model) finish() {
	m.atRest = true
	for _, tx := range m.holders() {
		m.end(tx, unread)
	}
	const fetchesForProofs = 5
	for range len(m.unreadIDs()) + fetchesForProofs {
		m.fetch()
		if m.cursor.NeedsSequenceRead() {
			m.readSequence()
		}
	}
	if ids := m.unreadIDs(); len(ids) > 0 {
		m.Fatalf("unread events = %v, want none: the cursor is at rest", ids)
	}
	got := m.cursor.SafeWatermark()
	m.expectReadUpTo(got)
	if want := min(m.cursor.Position(), m.lastValue); got < want {
		m.Fatalf("watermark = %d, want at least %d: no transaction is open", got, want)
	}
}
