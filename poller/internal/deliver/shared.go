package deliver

import (
	"context"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

// sharedTxOf returns the shared transactions that row may join, or nil if it must run alone.
func (r *Runner) sharedTxOf(row *queue.Row) *dispatch.SharedTx {
	if r.cfg.SharedTx == nil || mustRunAlone(row) {
		return nil
	}
	return r.cfg.SharedTx(row.Subscriber, row.EventType)
}

// deliverShared delivers first in one transaction with other events that are ready. Unless that
// transaction commits, its events return to their lanes, and each of them then runs alone.
//
// It leaves some events to the subscriber's free slots, unless those would get no connection.
func (r *Runner) deliverShared(ctx context.Context, first *queue.Row, tx *dispatch.SharedTx, poolFull bool) {
	lanes := first.Queue()
	gather := lanes.GatherShare
	if poolFull {
		gather = lanes.Gather
	}
	runs := gather(first, tx.Limit(), func(row *queue.Row) bool {
		return row.Origin == first.Origin && r.sharedTxOf(row) == tx
	})
	r.startNext(first)
	if len(runs) == 1 && len(runs[0]) == 1 {
		r.deliverOne(ctx, first)
		return
	}

	events := r.decodeRuns(runs)
	runs = slices.DeleteFunc(runs, func(run queue.Run) bool { return len(run) == 0 })
	outcomes := tx.Deliver(ctx, events, func(running *event.Event) {
		runs = lanes.Split(runs, &queue.Aggregate{Type: running.AggregateType, ID: running.AggregateID})
		r.cfg.WakeLoop()
		r.Start()
	})
	if outcomes == nil {
		lanes.Split(runs, nil)
		r.cfg.WakeLoop()
		return
	}
	r.finishRuns(runs, events, outcomes)
}
