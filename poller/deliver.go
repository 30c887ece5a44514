package poller

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// startHandlers starts as many handlers as there are lanes ready and slots free.
func (p *Poller) startHandlers() {
	p.handlers.call(p.intake().startable())
}

// handle takes one event after another until there is none for it. A handler may end this goroutine
// (runtime.Goexit): the loop calls for another when that event's outcome is settled.
func (p *Poller) handle() {
	for {
		session := p.session.Load()
		if session == nil || !session.alive() {
			return // no handler starts while another worker may own the outbox
		}
		r := p.intake().next()
		if r == nil {
			return
		}
		p.deliver(r)
	}
}

// deliver lets a subscriber handle an event, perhaps together with others.
func (p *Poller) deliver(r *row) {
	if p.batches(r) {
		p.deliverBatch(r)
	} else {
		p.deliverOne(r)
	}
}

func (p *Poller) deliverOne(r *row) {
	index := indexOf(r)
	if !p.wants(index, r) {
		if r.of == nil {
			r.parts = unclaimed(r)
			p.reportUnclaimed(r)
		}
		p.finish(r, delivered)
		return
	}
	e, err := p.decode(r)
	if err != nil {
		p.log.Error().Int64("event_id", r.id).Str("event_type", r.eventType).Err(err).Msg("event_dead")
		p.finish(r, &dispatch.Outcome{Kind: dispatch.Dead, Error: dispatch.CleanError(err.Error())})
		return
	}
	p.cfg.Deliver(r.read().origin.handling, index, e, func(o dispatch.Outcome) {
		if o.Kind == dispatch.Delivered && !o.Receipt {
			p.finish(r, delivered) // costs no allocation
		} else {
			failure := o
			p.finish(r, &failure)
		}
	})
}

// indexOf returns the subscriber that a row is for. A row that is for nobody in particular is for
// the only one.
func indexOf(r *row) int {
	if r.of != nil {
		return r.of.index
	}
	return 0
}

func (p *Poller) wants(subscriber int, r *row) bool {
	return slices.Contains(p.cfg.Audience(r.eventType), subscriber)
}

func (r *row) lanes() *lanes {
	if r.of != nil {
		return r.of.lanes
	}
	return r.origin.memory.direct
}

// decode makes the event that handlers see, once for all subscribers that get it together.
func (p *Poller) decode(r *row) (e *event.Event, err error) {
	if r.decoded == nil {
		return p.decodeNow(r)
	}
	r.decoded.once.Do(func() { r.decoded.event, r.decoded.err = p.decodeNow(r) })
	return r.decoded.event, r.decoded.err
}

func (p *Poller) decodeNow(r *row) (e *event.Event, err error) {
	e, isEnvelope, err := r.decode(p.cfg.Namespace)
	if err == nil && !isEnvelope {
		p.stats.notEnvelopes.Add(1)
		p.misspelt.look(r, p.log)
	}
	return e, err
}

// unclaimed makes a dead letter of an event that nobody subscribes to, so that it holds up no
// other.
func unclaimed(r *row) []part {
	reason := dispatch.CleanError(fmt.Sprintf("no subscriber for event type %.200q in this worker", r.eventType))
	return []part{{subscriber: nobody, state: done, result: &dispatch.Outcome{Kind: dispatch.Dead, Error: reason}}}
}

func (p *Poller) reportUnclaimed(r *row) {
	if e, err := p.decode(r); err == nil {
		p.cfg.Unclaimed(e)
	}
}

// nobody stands for the subscriber of an event that has none.
var nobody = &subscriber{}

// finish hands the outcome over to the settler and the lane on to its next event.
func (p *Poller) finish(r *row, result *dispatch.Outcome) {
	if r.read().origin.memory.intake().end(outcome{row: r, result: result}) {
		p.inbox.ring()
	}
}
