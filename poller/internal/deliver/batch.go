package deliver

import (
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

// batchSize is the maximum number of events in one handler call.
const batchSize = 500

// mustRunAlone is true for retries, and for the events of a batch that failed as a whole.
func mustRunAlone(row *queue.Row) bool {
	return row.State != queue.Pending || row.Suspect || row.Unwanted
}

// isBatchable reports whether row may be delivered in a batch.
func (r *Runner) isBatchable(row *queue.Row) bool {
	return r.cfg.TakesBatches != nil && !mustRunAlone(row) && r.cfg.TakesBatches(row.Subscriber, row.EventType)
}

// deliverBatch delivers first together with other events that are ready. It does not wait for the
// batch to fill, because the next batch accumulates while this one is being handled.
//
// A batch consists of runs. A run is a sequence of consecutive events of one aggregate.
func (r *Runner) deliverBatch(first *queue.Row) {
	origin := first.Origin // provides the call's context, so all events must share it
	runs := first.Queue().Gather(first, batchSize, func(row *queue.Row) bool {
		return row.Origin == origin && r.isBatchable(row)
	})
	r.startNext(first)

	events := r.decodeRuns(runs)
	if len(events) == 0 {
		return
	}
	r.cfg.DeliverBatch(origin.HandlerContext, first.Subscriber, events, func(outcomes []dispatch.Outcome) {
		r.finishRuns(runs, events, outcomes)
	})
}

func (r *Runner) finishRuns(runs []queue.Run, events []*event.Event, outcomes []dispatch.Outcome) {
	for _, run := range runs {
		r.finishRun(run, events[:len(run)], outcomes[:len(run)])
		events = events[len(run):]
		outcomes = outcomes[len(run):]
	}
}

// finishRun returns the outcomes of a run to the queue, which passes them on to be committed.
func (r *Runner) finishRun(run queue.Run, events []*event.Event, outcomes []dispatch.Outcome) {
	var report func(dispatch.Outcome)
	failed := slices.IndexFunc(outcomes, func(o dispatch.Outcome) bool { return o.Kind != dispatch.Delivered })
	if failed >= 0 {
		report = r.reporter(run[failed], events[failed])
	}
	wakeLoop := run.End(outcomes, report)
	if wakeLoop {
		r.cfg.WakeLoop()
	}
}

// decodeRuns returns the decoded events of a batch. It truncates each run, in place, before the
// run's first undecodable event. That event is processed alone, and becomes a dead letter.
func (r *Runner) decodeRuns(runs []queue.Run) (events []*event.Event) {
	for i, run := range runs {
		for j, row := range run {
			e, err := row.Event(r.decode)
			if err != nil {
				runs[i] = run[:j]
				run.Keep(max(1, j))
				if j == 0 {
					r.pool.spawn(func() { r.deliverOne(row.Origin.HandlerContext, row) })
				}
				break
			}
			events = append(events, e)
		}
	}
	return events
}
