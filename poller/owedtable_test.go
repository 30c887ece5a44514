package poller

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
)

// debt is a row of events.outbox_owed.
type debt struct {
	id         int64
	subscriber string
	key        aggregate
	onward     bool
	retryCount int32
	retryAt    int64
}

func (d *debt) live() bool { return d.retryAt < deadLetter }

// debts returns the rows of an aggregate and subscriber that are not dead letters, in id order.
func (db *table) debts(key aggregate, subscriber string) (list []*debt) {
	for _, d := range db.owed {
		if d.key == key && d.subscriber == subscriber && d.live() {
			list = append(list, d)
		}
	}
	slices.SortFunc(list, func(a, b *debt) int { return cmp.Compare(a.id, b.id) })
	return list
}

// debt returns the row of an event and subscriber, nil if there is none.
func (db *table) debt(id int64, subscriber string) *debt {
	i := slices.IndexFunc(db.owed, func(d *debt) bool { return d.id == id && d.subscriber == subscriber })
	if i < 0 {
		return nil
	}
	return db.owed[i]
}

// onward returns from where on a subscriber lacks everything of an aggregate, nil if it has caught
// up.
func (db *table) onward(key aggregate, subscriber string) *debt {
	list := db.debts(key, subscriber)
	if i := slices.IndexFunc(list, func(d *debt) bool { return d.onward }); i >= 0 {
		return list[i]
	}
	return nil
}

// lacks reports whether the table says that a subscriber has yet to get a published event.
func (db *table) lacks(id int64, key aggregate, subscriber string) bool {
	if d := db.debt(id, subscriber); d != nil {
		return d.live()
	}
	from := db.onward(key, subscriber)
	return from != nil && from.id < id
}

// behind returns the subscribers that read an aggregate by themselves.
func (db *table) behind(key aggregate) (names []string) {
	for _, d := range db.owed {
		if d.key == key && d.live() && !slices.Contains(names, d.subscriber) {
			names = append(names, d.subscriber)
		}
	}
	return names
}

// owedTable has the statements of db/queries/events/owed.sql that write.
type owedTable struct{ *table }

func (db owedTable) LockOwed(context.Context, int32) error { return nil }

func (db owedTable) insert(d *debt) (inserted bool) {
	if db.debt(d.id, d.subscriber) != nil {
		return false
	}
	db.owed = append(db.owed, d)
	return true
}

func (db owedTable) answer(d *debt) eventsdb.PublishOwingRow {
	in := int64(-1)
	if d.live() {
		in = max(0, d.retryAt-db.now)
	}
	return eventsdb.PublishOwingRow{
		OutboxID: d.id, Subscriber: d.subscriber, AggregateType: d.key.Type, AggregateID: d.key.ID, NextRetryAt: timestamp(d.retryAt), InUs: in,
	}
}

func (db owedTable) PublishOwing(_ context.Context, p eventsdb.PublishOwingParams) (rows []eventsdb.PublishOwingRow, err error) {
	marked := map[int64]*record{}
	for _, id := range p.Ids {
		if r := db.record(id); r != nil && !r.published {
			r.published = true
			marked[id] = r
		}
	}
	late := func(r *record) bool { // it was committed after later ones were published
		next := slices.DeleteFunc(slices.Clone(db.records), func(e *record) bool { return e.key != r.key || e.id <= r.id })
		return slices.ContainsFunc(firstOf(next, 10), func(e *record) bool { return e.published && marked[e.id] == nil })
	}
	type stand struct {
		key        aggregate
		subscriber string
	}
	stands, first := map[stand]*debt{}, map[stand]int64{}
	for i, id := range p.OwedIds {
		if r := marked[id]; r != nil {
			s := stand{r.key, p.Subscribers[i]}
			stands[s] = db.onward(s.key, s.subscriber)
			if lowest, there := first[s]; p.DelaysUs[i] != owedDead && p.DelaysUs[i] != owedInRetry && !late(r) && (!there || id < lowest) {
				first[s] = id
			}
		}
	}
	for i, id := range p.OwedIds {
		r := marked[id]
		if r == nil {
			continue
		}
		s, delay := stand{r.key, p.Subscribers[i]}, p.DelaysUs[i]
		lowest, there := first[s]
		from := lowest
		if !there {
			from = math.MaxInt64
		}
		if stands[s] != nil {
			from = stands[s].id
		}
		if p.HoldBack && delay == owedUnasked && id > from {
			continue
		}
		d := &debt{id: id, subscriber: s.subscriber, key: r.key, onward: p.HoldBack && stands[s] == nil && delay != owedDead && delay != owedInRetry && there && id == lowest}
		switch delay {
		case owedInRetry:
			d.retryCount, d.retryAt = r.retryCount, r.retryAt
		case owedUnasked:
			d.retryCount, d.retryAt = p.NewCounts[i], db.now
		case owedDead:
			d.retryCount, d.retryAt = p.NewCounts[i], deadLetter
		default:
			d.retryCount, d.retryAt = p.NewCounts[i], db.now+delay
		}
		if db.insert(d) {
			rows = append(rows, db.answer(d))
		}
	}
	return rows, nil
}

// mayFail returns the events that their subscribers have yet to get, and nil in place of the
// others. A statement sees none of its own changes, so it is called before the first.
func (db owedTable) mayFail(ids []int64, subscribers []string) (list []*record) {
	for i, id := range ids {
		r := db.record(id)
		if r != nil && !db.lacks(id, r.key, subscribers[i]) {
			r = nil
		}
		list = append(list, r)
	}
	return list
}

func (db owedTable) GiveUp(_ context.Context, p eventsdb.GiveUpParams) error {
	for i, r := range db.mayFail(p.Ids, p.Subscribers) {
		id, name := p.Ids[i], p.Subscribers[i]
		if r == nil {
			continue
		}
		d := db.debt(id, name)
		if d == nil {
			d = &debt{id: id, subscriber: name, key: r.key}
			db.insert(d)
		}
		d.retryCount, d.retryAt = max(p.RetryCounts[i]+1, 10), deadLetter
	}
	return nil
}

func (db owedTable) PayOff(_ context.Context, p eventsdb.PayOffParams) (rows []eventsdb.PayOffRow, err error) {
	isDone := func(id int64, subscriber string) bool {
		for i := range p.Ids {
			if p.Ids[i] == id && p.Subscribers[i] == subscriber {
				return true
			}
		}
		return false
	}
	wants := func(subscriber, eventType string) bool {
		for i := range p.Wanting {
			if p.Wanting[i] == subscriber && (p.WantedTypes[i] == eventType || p.WantedTypes[i] == dispatch.AnyType) {
				return true
			}
		}
		return false
	}
	lastOf := func(id int64, subscriber string) int64 {
		for i := range p.Ids {
			if p.Ids[i] == id && p.Subscribers[i] == subscriber {
				return p.LastIds[i]
			}
		}
		panic("it is not done")
	}
	var moved []*debt
	before := slices.Clone(db.owed)
	db.owed = slices.DeleteFunc(db.owed, func(d *debt) bool {
		if !isDone(d.id, d.subscriber) {
			return false
		}
		if d.onward {
			moved = append(moved, d)
		}
		return d.live()
	})
	for _, from := range moved {
		from.onward = false
		last := lastOf(from.id, from.subscriber)
		for _, r := range db.records {
			if r.key != from.key || r.id <= from.id || !r.published || !wants(from.subscriber, r.eventType) || isDone(r.id, from.subscriber) {
				continue
			}
			known := slices.ContainsFunc(before, func(d *debt) bool { return d.id == r.id && d.subscriber == from.subscriber })
			d := db.debt(r.id, from.subscriber)
			if r.id < last && known || d != nil && !d.live() {
				continue
			}
			if d == nil {
				d = &debt{id: r.id, subscriber: from.subscriber, key: r.key, retryAt: db.now}
				db.insert(d)
			}
			d.onward = d.onward || r.id > last
			if answer := eventsdb.PayOffRow(db.answer(d)); !slices.Contains(rows, answer) {
				rows = append(rows, answer)
			}
			if r.id > last {
				break
			}
		}
	}
	return rows, nil
}

func (db owedTable) FailAgain(_ context.Context, p eventsdb.FailAgainParams) (rows []eventsdb.FailAgainRow, err error) {
	for i, r := range db.mayFail(p.Ids, p.Subscribers) {
		id, name := p.Ids[i], p.Subscribers[i]
		if r == nil {
			continue
		}
		d := db.debt(id, name)
		if d == nil {
			d = &debt{id: id, subscriber: name, key: r.key, retryCount: p.NewCounts[i]}
			db.insert(d)
		}
		if d.retryCount != p.NewCounts[i] && d.retryCount != p.NewCounts[i]-1 {
			continue
		}
		d.retryCount, d.retryAt = p.NewCounts[i], db.now+p.DelaysUs[i]
		rows = append(rows, eventsdb.FailAgainRow(db.answer(d)))
	}
	return rows, nil
}

// ReplayFrom is a statement of package admin.
func (db owedTable) ReplayFrom(_ context.Context, p eventsdb.ReplayFromParams) error {
	for i, from := range p.FromIds {
		key := aggregate{p.AggregateTypes[i], p.AggregateIds[i]}
		for _, r := range db.records {
			if r.key != key || r.id < from || !r.published {
				continue
			}
			d := db.debt(r.id, p.Subscriber)
			if d != nil && !d.live() {
				continue
			}
			if d == nil {
				d = &debt{id: r.id, subscriber: p.Subscriber, key: r.key, retryAt: db.now}
				db.insert(d)
			}
			d.onward = true
			break
		}
	}
	return nil
}

func (db *table) owedDue(_ context.Context, s *subscriber, limit int) (d dueRows, err error) {
	var next nextRetry
	for _, o := range db.owed {
		switch {
		case o.subscriber != s.name:
		case !o.live():
			d.dead = true
		case o.retryAt > db.now:
			next.add(db, o.key, o.retryAt)
		case db.after(&s.retries, &record{id: o.id, retryAt: o.retryAt}):
			d.rows = append(d.rows, dueRow{o.id, o.key, timestamp(o.retryAt)})
		}
	}
	slices.SortFunc(d.rows, func(a, b dueRow) int { return cmp.Or(a.at.Time.Compare(b.at.Time), cmp.Compare(a.id, b.id)) })
	d.rows = firstOf(d.rows, limit)
	d.nextIn, d.waits = next.in(db)
	return d, nil
}

func (db *table) readOwed(_ context.Context, s *subscriber, lanes []reload, perLane, maxBytes int) ([]reloadResult, error) {
	results := make([]reloadResult, len(lanes))
	for i, l := range lanes {
		looked, stands := 0, db.onward(l.key, s.name)
		for _, r := range db.records {
			if r.key != l.key || r.id < l.from {
				continue
			}
			if stands != nil && r.id > stands.id {
				looked++
			}
			if db.scan > 0 && looked > perLane+db.scan && db.debt(r.id, s.name) == nil {
				if looked == perLane+db.scan+1 && r.published && len(results[i].rows) < perLane {
					results[i].rows = append(results[i].rows, &row{id: r.id, state: further})
				}
				continue
			}
			if len(results[i].rows) == perLane || !r.published || !db.lacks(r.id, r.key, s.name) ||
				db.debt(r.id, s.name) == nil && !slices.Contains(s.types, r.eventType) && !slices.Contains(s.types, dispatch.AnyType) {
				continue
			}
			found := &row{id: r.id, aggregate: r.key, eventType: r.eventType, occurredAt: timestamp(r.occurredAt), of: s, alone: true}
			if d := db.debt(r.id, s.name); d != nil {
				found.retryCount = d.retryCount
				switch {
				case d.retryAt > db.now:
					found.state = waiting
				case d.retryCount > 0:
					found.state = due
				}
			}
			if found.state != waiting && (len(results[i].rows) == 0 || len(r.payload) <= maxBytes/perLane) {
				found.payload = r.payload
			}
			results[i].rows = append(results[i].rows, found)
		}
	}
	return results, nil
}
