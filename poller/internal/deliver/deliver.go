package deliver

import (
	"context"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Config connects a runner. The first six fields are those of poller.Config.
type Config struct {
	Deliver      func(ctx context.Context, subscriber int, e *event.Event, done func(dispatch.Outcome))
	TakesBatches func(subscriber int, eventType string) bool
	DeliverBatch func(ctx context.Context, subscriber int, events []*event.Event, done func([]dispatch.Outcome))
	Report       func(subscriber int, e *event.Event, stored dispatch.Outcome)
	Unclaimed    func(e *event.Event)
	Namespace    uuid.UUID

	Queues   func() *queue.Set
	Owns     func() bool // false while another worker may own the outbox: no handler starts then
	WakeLoop func()      // the fetch loop has something new to do
	Log      zerolog.Logger
}

// Runner takes events from the queues, calls their handlers, and returns the outcomes.
type Runner struct {
	cfg          Config
	pool         *goroutinePool
	coming       atomic.Bool // a goroutine has been called, and has not looked for an event yet
	misspelt     misspelt
	notEnvelopes atomic.Int64
}

// New returns a runner without goroutines.
func New(cfg Config) *Runner {
	h := &Runner{cfg: cfg}
	h.pool = newGoroutinePool(h.handle)
	return h
}

// Stop starts no more goroutines, and returns when all have ended. Call it once.
func (h *Runner) Stop() { h.pool.end() }

// NotEnvelopes counts the events whose payload was not an envelope.
func (h *Runner) NotEnvelopes() int64 { return h.notEnvelopes.Load() }

// Start starts as many handlers as there are lanes ready and slots free. It calls one goroutine,
// and each that gets an event calls the next. So slow handlers fill all slots, and quick ones share
// a few goroutines.
func (h *Runner) Start() {
	if h.coming.Load() || h.cfg.Queues().Startable() == 0 {
		return
	}
	first := h.coming.CompareAndSwap(false, true)
	if first {
		h.pool.call()
	}
}

// handle takes one event after another until there is none for it. A handler may end this goroutine
// (runtime.Goexit): the loop calls for another when that event's outcome is settled.
func (h *Runner) handle() {
	h.coming.Store(false) // before the first look, which then sees whatever a Start has left to it
	for h.cfg.Owns() {
		r := h.cfg.Queues().Next()
		if r == nil {
			return
		}
		h.deliver(r)
	}
}

// deliver lets a subscriber handle an event, perhaps together with others.
func (h *Runner) deliver(r *queue.Row) {
	if h.batches(r) {
		h.deliverBatch(r)
		return
	}
	h.Start()
	if r.Paced { // the loop sets a timer if the next call could not start
		h.cfg.WakeLoop()
	}
	h.deliverOne(r)
}

func (h *Runner) deliverOne(r *queue.Row) {
	if r.Unwanted && r.Owed {
		h.cfg.Log.Error().Int64("event_id", r.ID).Str("event_type", r.EventType).Str("error", roster.Unwanted).Msg("event_dead")
		h.finish(r, &dispatch.Outcome{Kind: dispatch.Dead, Error: roster.Unwanted, Passed: true})
		return
	}
	if r.Unwanted {
		h.finish(r, &dispatch.Outcome{Kind: dispatch.Delivered, Passed: true})
		return
	}
	e, err := r.Event(h.decode)
	if err != nil {
		h.cfg.Log.Error().Int64("event_id", r.ID).Str("event_type", r.EventType).Err(err).Msg("event_dead")
		h.finish(r, &dispatch.Outcome{Kind: dispatch.Dead, Error: dispatch.CleanError(err.Error()), Passed: true})
		return
	}
	h.cfg.Deliver(r.Origin.Handling, r.Subscriber, e, func(o dispatch.Outcome) {
		if o.Kind == dispatch.Delivered && !o.Receipt {
			h.finish(r, queue.Delivered) // costs no allocation
			return
		}
		result := o
		reload := r.Queue().EndAndReport(queue.Outcome{Row: r, Result: &result}, h.reporter(r, e))
		if reload {
			h.cfg.WakeLoop()
		}
	})
}

// reporter returns the function that logs a failure of an event, or nil if Deliver logs it.
func (h *Runner) reporter(r *queue.Row, e *event.Event) func(dispatch.Outcome) {
	if h.cfg.Report == nil {
		return nil
	}
	return func(stored dispatch.Outcome) { h.cfg.Report(r.Subscriber, e, stored) }
}

// decode makes the event that handlers see.
func (h *Runner) decode(r *queue.Row) (e *event.Event, err error) {
	e, isEnvelope, err := r.Decode(h.cfg.Namespace)
	if err == nil && !isEnvelope && !r.Unwanted {
		h.notEnvelopes.Add(1)
		h.misspelt.look(r, h.cfg.Log)
	}
	return e, err
}

// ReportUnclaimed tells the worker of an event that nobody subscribes to.
func (h *Runner) ReportUnclaimed(r *queue.Row) {
	if e, err := r.Event(h.decode); err == nil {
		h.cfg.Unclaimed(e)
	}
}

// finish hands the outcome over to the settler and the lane on to its next event.
func (h *Runner) finish(r *queue.Row, result *dispatch.Outcome) {
	if r.Queue().End(queue.Outcome{Row: r, Result: result}) {
		h.cfg.WakeLoop()
	}
}
