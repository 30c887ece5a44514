package poller

import (
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// The checkpoints of a [table], and the sweep.

// checkpoint returns the ranges of ids in a subscriber's checkpoint.
func (db *table) checkpoint(subscriber string) (open []cursor.Span) {
	first := checkpoint.BeforeAll + 1
	for _, c := range db.closed[subscriber] {
		if c.First > first {
			open = append(open, cursor.Span{First: first, Last: c.First - 1})
		}
		first = c.Last + 1
	}
	return append(open, cursor.Span{First: first, Last: math.MaxInt64})
}

func (db *table) inCheckpoint(subscriber string, id int64) bool {
	return !slices.ContainsFunc(db.closed[subscriber], func(c cursor.Span) bool { return c.First <= id && id <= c.Last })
}

// unmarked reports whether events.outbox_scan returns an event.
func (db *table) unmarked(subscriber string, r *record) bool {
	return !db.marked(r, subscriber) && db.state(r) != queue.Dead
}

// advance closes all ids up to the horizon at which a subscriber has no unmarked event.
func (db *table) advance(subscriber string) {
	horizon := db.lastValue
	for _, tx := range db.open {
		for _, r := range tx.drawn {
			horizon = min(horizon, r.id-1)
		}
	}
	closed := slices.Clone(db.closed[subscriber])
	first := checkpoint.BeforeAll + 1
	for _, r := range db.records {
		if r.id > horizon {
			break
		}
		last := r.id
		if db.unmarked(subscriber, r) {
			last--
		}
		if first <= last {
			closed = append(closed, cursor.Span{First: first, Last: last})
		}
		first = r.id + 1
	}
	if db.closed == nil {
		db.closed = make(map[string][]cursor.Span)
	}
	db.closed[subscriber] = cursor.Union(closed)
}

func (db *table) ForgetCheckpoints(_ context.Context, lastValue int64) error {
	for _, closed := range db.closed {
		if len(closed) > 0 && closed[len(closed)-1].Last > lastValue {
			db.closed = nil
		}
	}
	return nil
}

// ReopenCheckpoints leaves the events to the sweep, as the statement does if a row is locked.
func (db *table) ReopenCheckpoints(context.Context, []int64) error { return nil }

// Sweep reads so many rows for each pass.
func (db *table) Sweep(_ context.Context, subscriber string, after fetch.Passes, upTo int64, rows int) (fetch.Slice, error) {
	slice := fetch.Slice{Next: fetch.NewPasses()}
	for pass := range after {
		left := rows
		for _, r := range db.visible(cursor.Span{First: after[pass] + 1, Last: upTo}) {
			if db.inCheckpoint(subscriber, r.id) != (pass == fetch.Checkpoint) || pass == fetch.Unpublished && (r.published || !db.named()) {
				continue
			}
			state := db.state(r)
			found := fetch.Unmarked{ID: r.id, Aggregate: r.key, Type: r.eventType, Retry: state == queue.Due}
			waits := db.blocked(subscriber, r.key, r.id) || !found.Retry && db.waits(subscriber, r)
			if state <= queue.Due && !db.marked(r, subscriber) && !waits && !db.ofOthers(r.key) && !slices.Contains(slice.Events, found) {
				slice.Events = append(slice.Events, found)
			}
			left--
			if left == 0 && r.id < upTo {
				slice.Next[pass] = r.id
				break
			}
		}
	}
	return slice, nil
}
