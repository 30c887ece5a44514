package poller

import (
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// This file models checkpoints and the sweep for [modelDB]. A checkpoint is the set of ids at which
// a subscriber may still have unprocessed events. The sweep is the background scan for missed
// events.

// checkpoint returns the ranges of ids in a subscriber's checkpoint.
func (db *modelDB) checkpoint(subscriber string) (open []idrange.Span) {
	first := checkpoint.BeforeAll + 1
	for _, c := range db.closed[subscriber] {
		if c.First > first {
			open = append(open, idrange.Span{First: first, Last: c.First - 1})
		}
		first = c.Last + 1
	}
	return append(open, idrange.Span{First: first, Last: math.MaxInt64})
}

func (db *modelDB) inCheckpoint(subscriber string, id int64) bool {
	return !slices.ContainsFunc(db.closed[subscriber], func(c idrange.Span) bool { return c.First <= id && id <= c.Last })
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
		if !db.marked(r, subscriber) {
			last--
		}
		if first <= last {
			closed = append(closed, idrange.Span{First: first, Last: last})
		}
		first = r.id + 1
	}
	if db.closed == nil {
		db.closed = make(map[string][]idrange.Span)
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

// sweepOutside adds the unmarked events to the subscriber's checkpoint, as the leader's sweep does.
func (db *modelDB) sweepOutside(subscriber string) {
	for _, r := range db.records {
		closed := db.closed[subscriber]
		i := slices.IndexFunc(closed, func(c idrange.Span) bool { return c.First <= r.id && r.id <= c.Last })
		if i >= 0 && !db.marked(r, subscriber) {
			closed = slices.Replace(closed, i, i+1, idrange.Span{First: closed[i].First, Last: r.id - 1}, idrange.Span{First: r.id + 1, Last: closed[i].Last})
			db.closed[subscriber] = slices.DeleteFunc(closed, func(c idrange.Span) bool { return c.First > c.Last })
		}
	}
}

// caughtUp reports whether all events are below the subscriber's checkpoint.
func (db *modelDB) caughtUp(subscriber string) bool {
	first := db.checkpoint(subscriber)[0].First
	return !slices.ContainsFunc(db.records, func(r *record) bool { return r.id >= first })
}

// Sweep scans up to limit rows of the checkpoint.
func (db *modelDB) Sweep(_ context.Context, req fetch.SweepRequest) (fetch.Slice, error) {
	subscriber := req.Subscriber
	limit := req.Limit
	slice := fetch.Slice{Next: checkpoint.BeforeAll}
	for _, r := range db.visible(idrange.Span{First: req.After + 1, Last: req.UpTo}) {
		if !db.inCheckpoint(subscriber, r.id) {
			continue
		}
		deliverable := !db.marked(r, subscriber) && !db.mustWait(subscriber, r)
		if deliverable && !knows(req.Known, r.key, r.id) && !db.inOtherPartition(r.key) {
			slice.Events = append(slice.Events, fetch.Unmarked{ID: r.id, Aggregate: r.key, Type: r.eventType})
		}
		limit--
		if limit == 0 && r.id < req.UpTo {
			slice.Next = r.id
			break
		}
	}
	return slice, nil
}

func knows(known queue.Known, key queue.Aggregate, id int64) bool {
	defers := func(d queue.Deferred) bool { return d.Key == key && d.First <= id && id <= d.Last }
	return slices.Contains(known.InFlight, id) || slices.ContainsFunc(known.Deferred, defers)
}
