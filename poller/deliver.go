package poller

import (
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/poller/internal/queue"
)

// startHandlers starts as many handlers as there are lanes ready and slots free.
func (p *Poller) startHandlers() {
	p.handlers.call(p.memory().startable())
}

// handle takes one event after another until there is none for it. A handler may end this goroutine
// (runtime.Goexit): the loop calls for another when that event's outcome is settled.
func (p *Poller) handle() {
	for {
		session := p.session.Load()
		if session == nil || !session.alive() {
			return // no handler starts while another worker may own the outbox
		}
		r := p.memory().next()
		if r == nil {
			return
		}
		p.deliver(r)
	}
}

// deliver lets a subscriber handle an event, perhaps together with others.
func (p *Poller) deliver(r *queue.Row) {
	if p.batches(r) {
		p.deliverBatch(r)
		return
	}
	if r.Paced { // the next call starts now, or the loop sets a timer for it
		p.startHandlers()
		p.inbox.ring()
	}
	p.deliverOne(r)
}

func (p *Poller) deliverOne(r *queue.Row) {
	if r.Unwanted && r.Owed {
		p.log.Error().Int64("event_id", r.ID).Str("event_type", r.EventType).Str("error", roster.Unwanted).Msg("event_dead")
		p.finish(r, &dispatch.Outcome{Kind: dispatch.Dead, Error: roster.Unwanted, Passed: true})
		return
	}
	if r.Unwanted {
		p.finish(r, &dispatch.Outcome{Kind: dispatch.Delivered, Passed: true})
		return
	}
	e, err := r.Event(p.decode)
	if err != nil {
		p.log.Error().Int64("event_id", r.ID).Str("event_type", r.EventType).Err(err).Msg("event_dead")
		p.finish(r, &dispatch.Outcome{Kind: dispatch.Dead, Error: dispatch.CleanError(err.Error()), Passed: true})
		return
	}
	p.cfg.Deliver(r.Origin.Handling, r.Subscriber, e, func(o dispatch.Outcome) {
		if o.Kind == dispatch.Delivered && !o.Receipt {
			p.finish(r, queue.Delivered) // costs no allocation
		} else {
			failure := o
			p.finish(r, &failure)
		}
	})
}

// decode makes the event that handlers see.
func (p *Poller) decode(r *queue.Row) (e *event.Event, err error) {
	e, isEnvelope, err := r.Decode(p.cfg.Namespace)
	if err == nil && !isEnvelope && !r.Unwanted {
		p.stats.notEnvelopes.Add(1)
		p.misspelt.look(r, p.log)
	}
	return e, err
}

func (p *Poller) reportUnclaimed(r *queue.Row) {
	if e, err := r.Event(p.decode); err == nil {
		p.cfg.Unclaimed(e)
	}
}

// finish hands the outcome over to the settler and the lane on to its next event.
func (p *Poller) finish(r *queue.Row, result *dispatch.Outcome) {
	if r.Queue().End(queue.Outcome{Row: r, Result: result}) {
		p.inbox.ring()
	}
}
