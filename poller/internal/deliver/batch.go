package deliver

import (
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

// batchSize is how many events a handler gets at once at most.
const batchSize = 500

// batches reports whether a row is handled together with others. A row that has failed before comes
// alone, and so does one whose batch has.
func (h *Runner) batches(r *queue.Row) bool {
	return r.State == queue.Pending && !r.Suspect && h.cfg.TakesBatches != nil && !r.Unwanted && h.cfg.TakesBatches(r.Subscriber, r.EventType)
}

// deliverBatch lets a subscriber handle an event together with others that are ready. The next
// batch gathers while this one is under way.
func (h *Runner) deliverBatch(first *queue.Row) {
	from := first.Origin // a batch has one context
	runs := first.Queue().Gather(first, batchSize, func(r *queue.Row) bool { return r.Origin == from && h.batches(r) })
	h.Start() // for the events that do not fit
	if first.Paced {
		h.cfg.WakeLoop()
	}
	events := h.decodeRuns(runs)
	if len(events) == 0 {
		return
	}
	h.cfg.DeliverBatch(from.Handling, first.Subscriber, events, func(outcomes []dispatch.Outcome) {
		for _, run := range runs {
			h.finishRun(run, events[:len(run)], outcomes[:len(run)])
			events = events[len(run):]
			outcomes = outcomes[len(run):]
		}
	})
}

// finishRun hands the outcomes of a run over to the settler.
func (h *Runner) finishRun(run queue.Run, events []*event.Event, outcomes []dispatch.Outcome) {
	var report func(dispatch.Outcome)
	failed := slices.IndexFunc(outcomes, func(o dispatch.Outcome) bool { return o.Kind != dispatch.Delivered })
	if failed >= 0 {
		report = h.reporter(run[failed], events[failed])
	}
	reload := run.EndAndReport(outcomes, report)
	if reload {
		h.cfg.WakeLoop()
	}
}

// decodeRuns returns the events of a batch. It cuts each run before an event that cannot be
// decoded, which is handled alone.
func (h *Runner) decodeRuns(runs []queue.Run) (events []*event.Event) {
	for i, run := range runs {
		for j, r := range run {
			e, err := r.Event(h.decode)
			if err != nil {
				runs[i] = run[:j]
				run.Keep(max(1, j))
				if j == 0 {
					h.pool.do(func() { h.deliverOne(r) })
				}
				break
			}
			events = append(events, e)
		}
	}
	return events
}
