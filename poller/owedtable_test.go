package poller

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
	"github.com/outbox/outbox/poller/internal/settle"
)

// debt is a row of events.outbox_owed.
type debt struct {
	id         int64
	subscriber string
	key        queue.Aggregate
	onward     bool
	failed     bool // it has an error
	retryCount int32
	retryAt    int64
}

func (d *debt) live() bool { return d != nil && d.retryAt < deadLetter }

// debt returns the row of an event and subscriber, nil if there is none.
func (db *table) debt(id int64, subscriber string) *debt {
	i := slices.IndexFunc(db.owed, func(d *debt) bool { return d.id == id && d.subscriber == subscriber })
	if i < 0 {
		return nil
	}
	return db.owed[i]
}

// owe returns that row, and makes a due one if there is none.
func (db *table) owe(r *record, subscriber string) *debt {
	if db.debt(r.id, subscriber) == nil {
		db.owed = append(db.owed, &debt{id: r.id, subscriber: subscriber, key: r.key, retryAt: db.now})
		slices.SortStableFunc(db.owed, func(a, b *debt) int { return cmp.Compare(a.id, b.id) })
	}
	return db.debt(r.id, subscriber)
}

func (db *table) pay(d *debt) {
	db.owed = slices.DeleteFunc(db.owed, func(o *debt) bool { return o == d })
}

func (db *table) index(subscriber string) int {
	for i := range db.program.Subscribers {
		if db.program.Subscribers[i].Name == subscriber {
			return i
		}
	}
	return -1
}

// bit is that of a subscriber in record.bits.
func (db *table) bit(subscriber string) uint8 {
	return 1 << max(0, db.index(subscriber))
}

func (db *table) named() bool { return db.program.Group != "" }

// marked reports whether an event is not pending for a subscriber.
func (db *table) marked(r *record, subscriber string) bool {
	return r.published && !db.named() || r.earlier || r.bits&db.bit(subscriber) != 0
}

func (db *table) wants(subscriber string, r *record) bool {
	types := db.program.Subscribers[db.index(subscriber)].Types
	return slices.Contains(types, r.eventType) || slices.Contains(types, "*")
}

func (db *table) Unmarked(_ context.Context, subscriber string, after int64, _ int) (spans []cursor.Span, complete bool, err error) {
	for _, open := range db.checkpoint(subscriber) {
		if open.Last <= after {
			continue
		}
		passed := max(after, open.First-1)
		counts := db.named() // from the first unpublished event on
		for _, r := range db.records {
			if r.id <= passed || r.id > open.Last {
				continue
			}
			counts = counts || !r.published
			if !counts || r.bits&db.bit(subscriber) == 0 {
				continue
			}
			if r.id > passed+1 {
				spans = append(spans, cursor.Span{First: passed + 1, Last: r.id - 1})
			}
			passed = r.id
		}
		if passed < open.Last {
			spans = append(spans, cursor.Span{First: passed + 1, Last: open.Last})
		}
	}
	most := db.bound(2)
	return firstOf(spans, most), len(spans) <= most, nil
}

// bound returns a small limit where the database has a large one.
func (db *table) bound(small int) int {
	if db.roomy {
		return 100
	}
	return small
}

func (db *table) Expand(_ context.Context, subscriber string, busy []uuid.UUID, _ int) (heads []schedule.Due, err error) {
	for _, d := range slices.Clone(db.owed) {
		if d.subscriber != subscriber || !d.onward || !d.live() || db.ofOthers(d.key) || slices.Contains(busy, d.key.ID) {
			continue
		}
		busy = append(busy, d.key.ID)
		heads = append(heads, schedule.Due{ID: d.id, Aggregate: d.key})
		for i, r := range firstOf(db.replayed(subscriber, d.key, d.id), db.bound(2)) {
			last := i+1 == db.bound(2)
			if last || db.wants(subscriber, r) {
				next := db.owe(r, subscriber)
				next.onward = next.onward || last
			}
		}
		d.onward = false
		if !d.failed && !db.wants(subscriber, db.record(d.id)) {
			db.pay(d)
		}
	}
	return heads, nil
}

// replayed returns the later events that an onward row asks for, and those of other types.
func (db *table) replayed(subscriber string, key queue.Aggregate, after int64) (list []*record) {
	for _, r := range db.records {
		d := db.debt(r.id, subscriber)
		if r.key == key && r.id > after && db.marked(r, subscriber) && (d == nil || d.live()) {
			list = append(list, r)
		}
	}
	return list
}

// Walk gives a subscriber that was missing its published events, one at a time.
func (db *table) Walk(_ context.Context, s roster.Subscriber, _ int64, _ int) (eventsdb.WalkRow, bool, error) {
	for _, r := range db.records {
		if db.returning == s.Name && r.published && r.bits&db.bit(s.Name) == 0 && db.wants(s.Name, r) {
			db.owe(r, s.Name)
			r.bits |= db.bit(s.Name)
			return eventsdb.WalkRow{Reached: r.id}, true, nil
		}
	}
	db.returning = ""
	return eventsdb.WalkRow{Ended: true}, true, nil
}

func (db *table) States(context.Context) (list []eventsdb.ReaderStatesRow, err error) {
	for _, sub := range db.program.Subscribers {
		s := eventsdb.ReaderStatesRow{
			Name: sub.Name, Patterns: sub.Patterns, Erasures: db.erasures, Paused: slices.Contains(db.pausedNames, sub.Name),
			Walking: db.returning == sub.Name, Since: timestamp(deadLetter), Swept: checkpoint.BeforeAll, Now: timestamp(db.now),
		}
		if db.named() {
			s.Since = timestamp(1)
		}
		var times []int64
		for _, d := range db.owed {
			if d.subscriber == sub.Name {
				times = append(times, d.retryAt)
				s.Onward = s.Onward || d.onward && d.live() && !db.ofOthers(d.key)
			}
		}
		for _, r := range db.records {
			if !r.published && db.state(r) != queue.Pending {
				times = append(times, r.retryAt)
			}
		}
		if len(times) > 0 {
			s.FirstRetryAt = timestamp(slices.Min(times))
		}
		list = append(list, s)
	}
	return list, nil
}

// settleOwed is events.outbox_settle.
func (db *table) settleOwed(p eventsdb.SettleParams) (written []eventsdb.SettleRow) {
	for i, id := range p.OwedIds {
		name := p.Subscribers[i]
		r := db.record(id)
		d := db.debt(id, name)
		switch plain := d.live() && !d.onward; {
		case p.DelaysUs[i] == settle.DelayOfSuccess:
			if plain {
				db.pay(d)
			}
			continue
		case plain && d.retryCount == p.OldCounts[i]:
		case d != nil, (name == "" || db.program.Lone()) && r.published, name != "" && r.bits&db.bit(name) != 0:
			continue
		}
		d = db.owe(r, name)
		d.failed = true
		d.retryCount = p.NewCounts[i]
		d.retryAt = db.now + p.DelaysUs[i]
		if p.DelaysUs[i] < 0 {
			d.retryAt = deadLetter
		}
		written = append(written, eventsdb.SettleRow{Recognised: true, ID: id, Subscriber: name, DueAt: timestamp(d.retryAt)})
	}
	for i, name := range p.MarkSubscribers {
		bits, _ := hex.DecodeString(p.MarkBits[i]) // other text is too short below
		for _, r := range db.records {
			if at := r.id & 1023; r.id>>10 == p.MarkBlocks[i] && bits[at/8]<<(at%8)&0x80 != 0 {
				r.bits |= db.bit(name)
			}
		}
	}
	return written
}

// stamp is the query Stamp, for all blocks.
func (db *table) stamp() {
	for _, r := range db.records {
		lacks := func(name string) bool {
			return r.bits&db.bit(name) == 0 && (db.wants(name, r) || r.retryAt != noRetry)
		}
		r.published = r.published || r.bits != 0 && !slices.ContainsFunc(db.program.Names(), lacks)
	}
}
