package poller

import (
	"cmp"
	"context"
	"encoding/hex"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/settle"
)

// owedRow models a row of events.outbox_owed: a retry, dead letter or replay of one subscriber.
type owedRow struct {
	id         int64
	subscriber string
	key        queue.Aggregate
	onward     bool // a replay request for this event and all later ones of its aggregate
	failed     bool // the row has an error message
	retryCount int32
	retryAt    int64
}

// live reports whether the row exists and is not a dead letter.
func (d *owedRow) live() bool { return d != nil && d.retryAt < deadLetter }

// findOwed returns the row for an event and a subscriber, or nil.
func (db *modelDB) findOwed(id int64, subscriber string) *owedRow {
	i := slices.IndexFunc(db.owed, func(d *owedRow) bool { return d.id == id && d.subscriber == subscriber })
	if i < 0 {
		return nil
	}
	return db.owed[i]
}

// ensureOwed is like findOwed, but inserts a row that is due now if there is none.
func (db *modelDB) ensureOwed(r *record, subscriber string) *owedRow {
	if db.findOwed(r.id, subscriber) == nil {
		db.owed = append(db.owed, &owedRow{id: r.id, subscriber: subscriber, key: r.key, retryAt: db.now})
		slices.SortStableFunc(db.owed, func(a, b *owedRow) int { return cmp.Compare(a.id, b.id) })
	}
	return db.findOwed(r.id, subscriber)
}

func (db *modelDB) deleteOwed(d *owedRow) {
	db.owed = slices.DeleteFunc(db.owed, func(o *owedRow) bool { return o == d })
}

func (db *modelDB) index(subscriber string) int {
	for i := range db.program.Subscribers {
		if db.program.Subscribers[i].Name == subscriber {
			return i
		}
	}
	return -1
}

// bit returns the subscriber's mask for record.bits.
func (db *modelDB) bit(subscriber string) uint8 {
	return 1 << max(0, db.index(subscriber))
}

// marked reports whether r counts as processed by the subscriber. It can still have an owed row.
func (db *modelDB) marked(r *record, subscriber string) bool {
	return r.predatesGroup || r.bits&db.bit(subscriber) != 0
}

func (db *modelDB) wants(subscriber string, r *record) bool {
	types := db.program.Subscribers[db.index(subscriber)].Types
	return slices.Contains(types, r.eventType) || slices.Contains(types, "*")
}

func (db *modelDB) Unmarked(_ context.Context, positions []fetch.Position, _ int) (list []fetch.Unread, err error) {
	for _, p := range positions {
		list = append(list, db.unread(p.Subscriber, p.After))
	}
	return list, nil
}

func (db *modelDB) unread(subscriber string, after int64) fetch.Unread {
	var spans []idrange.Span
	for _, open := range db.checkpoint(subscriber) {
		if open.Last <= after {
			continue
		}
		passed := max(after, open.First-1)
		for _, r := range db.records {
			if r.id <= passed || r.id > open.Last || r.bits&db.bit(subscriber) == 0 {
				continue
			}
			if r.id > passed+1 {
				spans = append(spans, idrange.Span{First: passed + 1, Last: r.id - 1})
			}
			passed = r.id
		}
		if passed < open.Last {
			spans = append(spans, idrange.Span{First: passed + 1, Last: open.Last})
		}
	}
	most := db.limit(2)
	return fetch.Unread{Spans: firstOf(spans, most), Complete: len(spans) <= most}
}

// limit stands in for a large limit of the real queries. Unless db.largeLimits is set, it returns
// its argument, so that short simulations reach the limit too.
func (db *modelDB) limit(small int) int {
	if db.largeLimits {
		return 100
	}
	return small
}

func (db *modelDB) Expand(_ context.Context, subscriber string, busy []uuid.UUID, _ int) ([]readplan.Due, error) {
	return db.expand(subscriber, slices.Clone(db.owed), busy)
}

func (db *modelDB) ExpandOne(_ context.Context, subscriber string, id int64, _ int) ([]readplan.Due, error) {
	return db.expand(subscriber, slices.DeleteFunc(slices.Clone(db.owed), func(d *owedRow) bool { return d.id != id }), nil)
}

func (db *modelDB) expand(subscriber string, candidates []*owedRow, busy []uuid.UUID) (heads []readplan.Due, err error) {
	for _, d := range candidates {
		if d.subscriber != subscriber || !d.onward || !d.live() || db.inOtherPartition(d.key) || slices.Contains(busy, d.key.ID) {
			continue
		}
		busy = append(busy, d.key.ID)
		heads = append(heads, readplan.Due{ID: d.id, Aggregate: d.key})
		for i, r := range firstOf(db.replayed(subscriber, d.key, d.id), db.limit(2)) {
			last := i+1 == db.limit(2)
			if last || db.wants(subscriber, r) {
				next := db.ensureOwed(r, subscriber)
				next.onward = next.onward || last
			}
		}
		d.onward = false
		if !d.failed && !db.wants(subscriber, db.record(d.id)) {
			db.deleteOwed(d)
		}
	}
	return heads, nil
}

// replayed returns the aggregate's processed events above after, except dead letters. It includes
// event types that the subscriber does not want.
func (db *modelDB) replayed(subscriber string, key queue.Aggregate, after int64) (list []*record) {
	for _, r := range db.records {
		d := db.findOwed(r.id, subscriber)
		if r.key == key && r.id > after && db.marked(r, subscriber) && (d == nil || d.live()) {
			list = append(list, r)
		}
	}
	return list
}

// Backfill sets the bits of the events that were published before the subscriber existed, one per
// call.
func (db *modelDB) Backfill(_ context.Context, subscriber string, _ int) (eventsdb.WalkRow, bool, error) {
	for _, r := range db.records {
		if r.predatesGroup && r.bits&db.bit(subscriber) == 0 {
			r.bits |= db.bit(subscriber)
			return eventsdb.WalkRow{Reached: r.id}, true, nil
		}
	}
	db.backfilling = ""
	return eventsdb.WalkRow{Ended: true}, true, nil
}

func (db *modelDB) States(context.Context, []int32) (fetch.States, error) {
	states := fetch.States{Now: timestamp(db.now).Time}
	for _, sub := range db.program.Subscribers {
		s := fetch.State{
			Name:     sub.Name,
			Erasures: db.erasures,
			Paused:   slices.Contains(db.pausedNames, sub.Name),
			Walking:  db.backfilling == sub.Name,
			CaughtUp: db.caughtUp(sub.Name),
		}
		s.Since.Timestamptz = timestamp(1)
		if hold := db.holds[sub.Name]; hold != nil {
			s.Unnoticed = new(int64(^hold.partitions))
		}
		var times []int64
		for _, d := range db.owed {
			if d.subscriber == sub.Name {
				times = append(times, d.retryAt)
				s.Onward = s.Onward || d.onward && d.live() && !db.inOtherPartition(d.key)
			}
		}
		if len(times) > 0 {
			s.OnlyDead = slices.Min(times) == deadLetter
			s.Retrying = !s.OnlyDead
			s.Due = slices.Min(times) <= db.now
		}
		states.Subscribers = append(states.Subscribers, s)
	}
	return states, nil
}

func (db *modelDB) DueScanned(ctx context.Context, subscribers []string, scans []*readplan.Retries) (list []readplan.Stored, err error) {
	var start readplan.Retries
	start.Restart(time.Now())
	for i, name := range subscribers {
		dueAfter := func(scan readplan.Retries) bool {
			scan.SeenUntil.Valid = false
			due, _ := db.Due(ctx, name, &scan, queue.Known{}, math.MaxInt)
			return slices.ContainsFunc(due.Rows, func(d readplan.Due) bool { return !db.inOtherPartition(d.Aggregate) })
		}
		due := dueAfter(start)
		list = append(list, readplan.Stored{Any: true, Due: due, Scanned: due && !dueAfter(*scans[i])})
	}
	return list, nil
}

func (db *modelDB) ReportHeld(_ context.Context, subscriber string, partitions partition.Set, running []int64) error {
	if hold := db.holds[subscriber]; hold != nil {
		hold.partitions |= partitions
		hold.running = append(hold.running, running...)
	}
	return nil
}

func (db *modelDB) Workers(context.Context) (int64, error) { return 1, nil }

// settleOwed models the SQL function events.outbox_settle.
func (db *modelDB) settleOwed(p eventsdb.SettleParams) (written []eventsdb.SettleRow) {
	for i, id := range p.OwedIds {
		name := p.Subscribers[i]
		r := db.record(id)
		d := db.findOwed(id, name)
		switch plain := d.live() && !d.onward; {
		case p.DelaysUs[i] == settle.DelayOfSuccess:
			if plain && p.OldCounts[i] >= 0 && p.OldCounts[i] <= d.retryCount {
				db.deleteOwed(d)
			}
			continue
		case plain && d.retryCount == p.OldCounts[i]:
		case d != nil,
			name == "" && r.published,
			name != "" && r.bits&db.bit(name) != 0:
			continue
		}
		d = db.ensureOwed(r, name)
		d.failed = true
		d.retryCount = p.NewCounts[i]
		d.retryAt = db.now + p.DelaysUs[i]
		if p.DelaysUs[i] < 0 {
			d.retryAt = deadLetter
		}
		written = append(written, eventsdb.SettleRow{
			Recognised: true,
			ID:         id,
			Subscriber: name,
			DueAt:      timestamp(d.retryAt),
		})
	}
	for i, name := range p.MarkSubscribers {
		bits, _ := hex.DecodeString(p.MarkBits[i]) // Invalid text panics at the index below.
		for _, r := range db.records {
			if at := r.id & 1023; r.id>>10 == p.MarkBlocks[i] && bits[at/8]<<(at%8)&0x80 != 0 {
				r.bits |= db.bit(name)
			}
		}
	}
	return written
}

// stamp models the query Stamp for the whole table. It marks an event as published once all
// interested subscribers have processed it, and it has no owed row.
func (db *modelDB) stamp() {
	for _, r := range db.records {
		pendingFor := func(name string) bool {
			return r.bits&db.bit(name) == 0 && db.wants(name, r)
		}
		owed := slices.ContainsFunc(db.owed, func(d *owedRow) bool { return d.id == r.id })
		r.published = r.published || r.bits != 0 && !owed && !slices.ContainsFunc(db.program.Names(), pendingFor)
	}
}
