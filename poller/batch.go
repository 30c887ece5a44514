package poller

import (
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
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
func (p *Poller) batchesAtOnce(subscriber int) int {
	if p.cfg.TakesBatches == nil || subscriber >= len(p.cfg.Types) {
		return 0
	}
	for _, eventType := range p.cfg.Types[subscriber] {
		if !p.cfg.TakesBatches(subscriber, eventType) {
			return 0
		}
	}
	return max(1, p.cfg.Concurrency/slotsOfBatch)
}

// batches reports whether a row is handled together with others. What has failed before comes
// alone.
func (p *Poller) batches(r *row) bool {
	index := indexOf(r)
	return r.state == pending && p.cfg.TakesBatches != nil && p.wants(index, r) && p.cfg.TakesBatches(index, r.eventType)
}

// deliverBatch lets a subscriber handle an event together with those of other lanes that are ready,
// and with those that follow them: as many of each lane, so that a busy one holds up no other. The
// next batch gathers while this one is under way.
func (p *Poller) deliverBatch(first *row) {
	ls := first.lanes()
	from := first.read().origin // a batch has one context
	fits := func(r *row) bool { return r.read().origin == from && p.batches(r) }
	heads := []*row{first}
	for len(heads) < batchSize {
		r := ls.join(fits)
		if r == nil {
			break
		}
		heads = append(heads, r)
	}
	runs := make([][]*row, len(heads)) // each of one lane
	for i, r := range heads {
		runs[i] = ls.extend(r, batchSize/len(heads), fits)
	}
	p.startHandlers() // for what does not fit
	var events []*event.Event
	for i, run := range runs {
		for j, r := range run {
			e, err := p.decode(r)
			if err != nil { // it goes alone
				runs[i] = run[:j]
				if j == 0 {
					ls.shorten(run, 1)
					p.handlers.do(func() { p.deliverOne(r) })
				} else {
					ls.shorten(run, j)
				}
				break
			}
			events = append(events, e)
		}
	}
	if len(events) == 0 {
		return
	}
	p.cfg.DeliverBatch(from.handling, indexOf(first), events, func(outcomes []dispatch.Outcome) {
		for _, run := range runs { // some may be empty
			p.endRun(run, outcomes[:len(run)])
			outcomes = outcomes[len(run):]
		}
	})
}

// endRun takes in the outcomes of consecutive events of a lane. After the first that is not
// delivered none was tried.
func (p *Poller) endRun(run []*row, outcomes []dispatch.Outcome) {
	for i, r := range run {
		if last := i == len(run)-1 || outcomes[i].Kind != dispatch.Delivered; last {
			r.lanes().shorten(run, i+1)
			p.finish(r, &outcomes[i])
			return
		}
		r.read().origin.memory.intake().endEarly(outcome{row: r, result: delivered})
	}
}
