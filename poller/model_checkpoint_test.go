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

// This file models checkpoints and the sweep for [modelDB]. A checkpoint is the set of ids at which
// a subscriber may still have unprocessed events. The sweep is the background scan for missed
// events.

// checkpoint returns the ranges of ids in a subscriber's checkpoint.
func (db *modelDB) checkpoint(subscriber string) (open []cursor.Span) {
	first := checkpoint.BeforeAll + 1
	for _, c := range db.closed[subscriber] {
		if c.First > first {
			open = append(open, cursor.Span{First: first, Last: c.First - 1})
		}
		first = c.Last + 1
	}
	return append(open, cursor.Span{First: first, Last: math.MaxInt64})
}

func (db *modelDB) inCheckpoint(subscriber string, id int64) bool {
	return !slices.ContainsFunc(db.closed[subscriber], func(c cursor.Span) bool { return c.First <= id && id <= c.Last })
}

// unmarked reports whether the SQL function events.outbox_scan would return r as unprocessed.
func (db *modelDB) unmarked(subscriber string, r *record) bool {
	return !db.marked(r, subscriber) && db.state(r) != queue.Dead
}

// advanceCheckpoint removes the processed ids from the subscriber's checkpoint. It stops below the
// lowest id that could still be committed.
func (db *modelDB) advanceCheckpoint(subscriber string) {
	horizon := db.lastValue
	for _, tx := range db.open {
		for _, r := range tx.rows {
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

func (db *modelDB) ForgetCheckpoints(_ context.Context, lastValue int64) error {
	for _, closed := range db.closed {
		if len(closed) > 0 && closed[len(closed)-1].Last > lastValue {
			db.closed = nil
		}
	}
	return nil
}

// ReopenCheckpoints does nothing, like the real statement when the subscriber's row is locked. The
// sweep must then find the events.
func (db *modelDB) ReopenCheckpoints(context.Context, []int64) error { return nil }

// Sweep advances each pass by up to limit rows.
func (db *modelDB) Sweep(
	_ context.Context, subscriber string, after fetch.Passes, upTo int64, limit int,
) (fetch.Slice, error) {
	slice := fetch.Slice{Next: fetch.NewPasses()}
	for pass := range after {
		left := limit
		for _, r := range db.visible(cursor.Span{First: after[pass] + 1, Last: upTo}) {
			if db.inCheckpoint(subscriber, r.id) != (pass == fetch.Checkpoint) {
				continue
			}
			if pass == fetch.Unpublished && (r.published || !db.named()) {
				continue
			}
			state := db.state(r)
			found := fetch.Unmarked{ID: r.id, Aggregate: r.key, Type: r.eventType, Retry: state == queue.Due}
			waits := db.blocked(subscriber, r.key, r.id) || !found.Retry && db.mustWait(subscriber, r)
			deliverable := state <= queue.Due && !db.marked(r, subscriber) && !waits
			if deliverable && !db.inOtherPartition(r.key) && !slices.Contains(slice.Events, found) {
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
