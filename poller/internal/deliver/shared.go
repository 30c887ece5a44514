package deliver

import (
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
func (r *Runner) deliverShared(first *queue.Row, tx *dispatch.SharedTx) {
	lanes := first.Queue()
	runs := lanes.GatherShare(first, tx.Limit(), func(row *queue.Row) bool {
		return row.Origin == first.Origin && r.sharedTxOf(row) == tx
	})
	r.startNext(first)
	if len(runs) == 1 && len(runs[0]) == 1 {
		r.deliverOne(first)
		return
	}

	events := r.decodeRuns(runs)
	runs = slices.DeleteFunc(runs, func(run queue.Run) bool { return len(run) == 0 })
	outcomes := tx.Deliver(first.Origin.HandlerContext, events, func(running *event.Event) {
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
