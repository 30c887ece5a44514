package poller

import (
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

const (
	// batchSize is how many events a handler gets at once at most.
	batchSize = 500
	// slotsOfBatch is how many handler slots a batch takes. With fewer the batches would be many
	// and small.
	slotsOfBatch = 8
)

// batchesAtOnce returns how many batches a subscriber may handle at once; 0: it does not take all
// events in batches.
func (p *Poller) batchesAtOnce(subscriber, concurrency int) int {
	if p.cfg.TakesBatches == nil || subscriber >= len(p.cfg.Types) {
		return 0
	}
	for _, eventType := range p.cfg.Types[subscriber] {
		if !p.cfg.TakesBatches(subscriber, eventType) {
			return 0
		}
	}
	return max(1, concurrency/slotsOfBatch)
}

// batches reports whether a row is handled together with others. What has failed before comes
// alone.
func (p *Poller) batches(r *queue.Row) bool {
	return r.State == queue.Pending && p.cfg.TakesBatches != nil && !r.Unwanted && p.cfg.TakesBatches(r.Subscriber, r.EventType)
}

// deliverBatch lets a subscriber handle an event together with those of other lanes that are ready,
// and with those that follow them: as many of each lane, so that a busy one holds up no other. The
// next batch gathers while this one is under way.
func (p *Poller) deliverBatch(first *queue.Row) {
	ls := first.Queue()
	from := first.Origin // a batch has one context
	fits := func(r *queue.Row) bool { return r.Origin == from && p.batches(r) }
	heads := []*queue.Row{first}
	for len(heads) < batchSize {
		r := ls.Join(first, fits)
		if r == nil {
			break
		}
		heads = append(heads, r)
	}
	runs := make([][]*queue.Row, len(heads)) // each of one lane
	for i, r := range heads {
		runs[i] = ls.Extend(r, batchSize/len(heads), fits)
	}
	p.startHandlers() // for what does not fit
	if first.Paced {
		p.inbox.ring()
	}
	var events []*event.Event
	for i, run := range runs {
		for j, r := range run {
			e, err := r.Event(p.decode)
			if err != nil { // it goes alone
				runs[i] = run[:j]
				if j == 0 {
					ls.Shorten(run, 1)
					p.handlers.do(func() { p.deliverOne(r) })
				} else {
					ls.Shorten(run, j)
				}
				break
			}
			events = append(events, e)
		}
	}
	if len(events) == 0 {
		return
	}
	p.cfg.DeliverBatch(from.Handling, first.Subscriber, events, func(outcomes []dispatch.Outcome) {
		for _, run := range runs { // some may be empty
			p.endRun(run, outcomes[:len(run)])
			outcomes = outcomes[len(run):]
		}
	})
}

// endRun takes in the outcomes of consecutive events of a lane. After the first that is not
// delivered none was tried.
func (p *Poller) endRun(run []*queue.Row, outcomes []dispatch.Outcome) {
	for i, r := range run {
		if last := i == len(run)-1 || outcomes[i].Kind != dispatch.Delivered; last {
			r.Queue().Shorten(run, i+1)
			p.finish(r, &outcomes[i])
			return
		}
		r.Queue().EndEarly(queue.Outcome{Row: r, Result: queue.Delivered})
	}
}
