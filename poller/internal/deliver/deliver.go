package deliver

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Config holds the dependencies of a [Runner].
type Config struct {
	// These fields are documented at poller.Config.
	Deliver      func(ctx context.Context, subscriber int, e *event.Event, done func(dispatch.Outcome))
	TakesBatches func(subscriber int, eventType string) bool
	DeliverBatch func(ctx context.Context, subscriber int, events []*event.Event, done func([]dispatch.Outcome))
	Report       func(subscriber int, e *event.Event, stored dispatch.Outcome)
	Unclaimed    func(e *event.Event)

	// Step, if positive, turns on step mode, and is the pause after each event: see [Runner.step].
	Step time.Duration
	// AnnounceStep is called before each event in step mode.
	AnnounceStep func(*queue.Row)

	// Queues returns the current queues of all subscribers.
	Queues func() *queue.Set
	// Owns returns false while another worker may own the outbox. No handler starts then.
	Owns func() bool
	// WakeLoop notifies the fetch loop that it has new work.
	WakeLoop func()
	Log      zerolog.Logger
}

// Runner takes events from the queues, calls their handlers, and returns the outcomes.
type Runner struct {
	cfg          Config
	pool         *goroutinePool
	wakePending  atomic.Bool // whether a woken goroutine has yet to poll the queues
	warner       envelopeWarner
	notEnvelopes atomic.Int64
}

// New returns a runner. It starts goroutines only when [Runner.Start] is called.
func New(cfg Config) *Runner {
	h := &Runner{cfg: cfg}
	job := h.work
	if cfg.Step > 0 {
		job = h.step
	}
	h.pool = newGoroutinePool(job)
	return h
}

// Stop prevents new goroutines from starting, and waits for the running ones. Call it only once.
func (h *Runner) Stop() { h.pool.stop() }

// NotEnvelopes returns the number of decoded events whose payload was not an envelope.
func (h *Runner) NotEnvelopes() int64 { return h.notEnvelopes.Load() }

// Start starts handlers for the events that are ready, up to the concurrency limit. It wakes only
// one goroutine, and each goroutine that gets an event wakes the next. So slow handlers reach the
// full concurrency, while fast ones share a few goroutines.
func (h *Runner) Start() {
	if h.wakePending.Load() || h.cfg.Queues().Startable() == 0 {
		return
	}
	first := h.wakePending.CompareAndSwap(false, true)
	if first {
		h.pool.start()
	}
}

// work delivers events until none can start. If a handler ends this goroutine with runtime.Goexit,
// the fetch loop starts another one when that event's outcome is committed.
func (h *Runner) work() {
	// Clear the flag before polling. A Start that saw it set relies on this poll to find its event.
	h.wakePending.Store(false)
	for h.cfg.Owns() {
		r := h.cfg.Queues().Next()
		if r == nil {
			return
		}
		h.deliver(r)
	}
}

// deliver delivers r, in a batch if possible, and wakes the next goroutine.
func (h *Runner) deliver(r *queue.Row) {
	if h.isBatchable(r) {
		h.deliverBatch(r)
		return
	}
	h.Start()
	if r.Paced { // the fetch loop sets a timer if flow control delays the next call
		h.cfg.WakeLoop()
	}
	h.deliverOne(r)
}

// deliverOne delivers a single event. If the event cannot be decoded, or the subscriber does not
// subscribe to its type, the outcome is recorded without a handler call.
func (h *Runner) deliverOne(r *queue.Row) {
	// A retry or replay cannot be delivered if the subscriber no longer subscribes to its type.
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

	h.cfg.Deliver(r.Origin.HandlerContext, r.Subscriber, e, func(o dispatch.Outcome) {
		if o.Kind == dispatch.Delivered && !o.Receipt {
			h.finish(r, queue.Delivered) // the shared result avoids an allocation
			return
		}
		result := o // copied here, so that o does not escape to the heap on the path above
		wakeLoop := r.Queue().EndAndReport(queue.Outcome{Row: r, Result: &result}, h.reporter(r, e))
		if wakeLoop {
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

// decode builds the event that handlers receive, and counts payloads that are not envelopes.
func (h *Runner) decode(r *queue.Row) (e *event.Event, err error) {
	e, isEnvelope, err := r.Decode(r.Origin.Namespace)
	if err == nil && !isEnvelope && !r.Unwanted {
		h.notEnvelopes.Add(1)
		h.warner.check(r, h.cfg.Log)
	}
	return e, err
}

// ReportUnclaimed passes an event that has no subscriber to [Config.Unclaimed].
func (h *Runner) ReportUnclaimed(r *queue.Row) {
	if e, err := r.Event(h.decode); err == nil {
		h.cfg.Unclaimed(e)
	}
}

// finish returns an outcome to the queue, which passes it on to be committed.
func (h *Runner) finish(r *queue.Row, result *dispatch.Outcome) {
	wakeLoop := r.Queue().End(queue.Outcome{Row: r, Result: result})
	if wakeLoop {
		h.cfg.WakeLoop()
	}
}
