package deliver

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Config holds the dependencies of a [Runner].
type Config struct {
	// These fields are documented at poller.Config.
	Deliver      func(ctx context.Context, subscriber int, e *event.Event, done func(dispatch.Outcome))
	TakesBatches func(subscriber int, eventType string) bool
	DeliverBatch func(ctx context.Context, subscriber int, events []*event.Event, done func([]dispatch.Outcome))
	SharedTx     func(subscriber int, eventType string) *dispatch.SharedTx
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
	misspelt     oncePerType
	ignored      oncePerType
	notEnvelopes atomic.Int64
}

// New returns a runner. It starts goroutines only when [Runner.Start] is called.
func New(cfg Config) *Runner {
	r := &Runner{cfg: cfg}
	job := r.work
	if cfg.Step > 0 {
		job = r.step
	}
	r.pool = newGoroutinePool(job)
	return r
}

// Stop prevents new goroutines from starting, and waits for the running ones. Call it only once.
func (r *Runner) Stop() { r.pool.stop() }

// NotEnvelopes returns the number of decoded events whose payload was not an envelope.
func (r *Runner) NotEnvelopes() int64 { return r.notEnvelopes.Load() }

// Start starts handlers for the events that are ready, up to the concurrency limit. It wakes only
// one goroutine, and each goroutine that gets an event wakes the next. So slow handlers reach the
// full concurrency, while fast ones share a few goroutines.
func (r *Runner) Start() {
	if r.wakePending.Load() || !r.cfg.Queues().CanStart() {
		return
	}
	first := r.wakePending.CompareAndSwap(false, true)
	if first {
		r.pool.start()
	}
}

// work delivers events until none can start. If a handler ends this goroutine with runtime.Goexit,
// the fetch loop starts another one when that event's outcome is committed.
func (r *Runner) work() {
	// Clear the flag before polling. A Start that saw it set relies on this poll to find its event.
	r.wakePending.Store(false)
	for r.cfg.Owns() {
		row := r.cfg.Queues().Next()
		if row == nil {
			return
		}
		r.deliver(row)
	}
}

// deliver delivers row, in a batch if possible, and wakes the next goroutine.
func (r *Runner) deliver(row *queue.Row) {
	if r.isBatchable(row) {
		r.deliverBatch(row)
		return
	}
	ctx := row.Origin.HandlerContext
	tx := r.sharedTxOf(row)
	pool := handlerctx.PoolOf(ctx, row.Subscriber)
	if pool != nil && (tx != nil || pool.ServesAll()) && !row.Unwanted {
		var cancel func()
		ctx, cancel = r.awaitConnection(row, pool)
		defer cancel()
	}
	if tx != nil {
		r.deliverShared(ctx, row, tx, pool != nil && pool.Full())
		return
	}
	r.startNext(row)
	r.deliverOne(ctx, row)
}

// awaitConnection reserves a connection for row's call. Further calls of the subscriber would only
// queue behind it, so none starts meanwhile, unless some of its handlers need no connection.
func (r *Runner) awaitConnection(row *queue.Row, pool handlerctx.Pool) (ctx context.Context, cancel func()) {
	resume := func() {}
	ctx, cancel = pool.Reserve(row.Origin.HandlerContext, func() {
		if pool.ServesAll() {
			resume = row.Queue().Suspend()
		}
		r.startNext(row)
	})
	resume()
	return ctx, cancel
}

// startNext lets another goroutine take the events that remain after a call has taken row.
func (r *Runner) startNext(row *queue.Row) {
	r.Start()
	// The fetch loop sets a timer if flow control delays the next call.
	if row.Paced || row.MadeRoom {
		r.cfg.WakeLoop()
	}
}

// deliverOne delivers a single event. If the event cannot be decoded, or the subscriber does not
// subscribe to its type, the outcome is recorded without a handler call.
func (r *Runner) deliverOne(ctx context.Context, row *queue.Row) {
	// A retry or replay cannot be delivered if the subscriber no longer subscribes to its type.
	if row.Unwanted && row.Owed {
		r.cfg.Log.Error().Int64("event_id", row.ID).Str("event_type", row.EventType).Str("error", roster.Unwanted).Msg("event_dead")
		r.finishWithoutHandler(row, dispatch.Dead, roster.Unwanted)
		return
	}
	if row.Unwanted {
		r.finishWithoutHandler(row, dispatch.Delivered, "")
		return
	}

	e, err := row.Event(r.decode)
	if err != nil {
		r.cfg.Log.Error().Int64("event_id", row.ID).Str("event_type", row.EventType).Err(err).Msg("event_dead")
		r.finishWithoutHandler(row, dispatch.Dead, sanitise.Error(err.Error()))
		return
	}

	r.cfg.Deliver(ctx, row.Subscriber, e, func(o dispatch.Outcome) {
		if o.Kind == dispatch.Delivered && !o.Receipt {
			r.finish(row, queue.Delivered, nil) // the shared result avoids an allocation
			return
		}
		result := o // copied here, so that o does not escape to the heap on the path above
		r.finish(row, &result, r.reporter(row, e))
	})
}

// reporter returns the function that logs a failure of an event, or nil if Deliver logs it.
func (r *Runner) reporter(row *queue.Row, e *event.Event) func(dispatch.Outcome) {
	if r.cfg.Report == nil {
		return nil
	}
	return func(stored dispatch.Outcome) { r.cfg.Report(row.Subscriber, e, stored) }
}

// decode builds the event that handlers receive, and counts payloads that are not envelopes.
func (r *Runner) decode(row *queue.Row) (e *event.Event, err error) {
	e, isEnvelope, err := row.Decode(row.Origin.Namespace)
	switch {
	case err != nil || row.Unwanted:
	case isEnvelope:
		r.warnIfIgnored(row, e)
	default:
		r.notEnvelopes.Add(1)
		r.warnIfMisspelt(row)
	}
	return e, err
}

// ReportUnclaimed passes an event that has no subscriber to [Config.Unclaimed].
func (r *Runner) ReportUnclaimed(row *queue.Row) {
	if e, err := row.Event(r.decode); err == nil {
		r.cfg.Unclaimed(e)
	}
}

// finishWithoutHandler finishes an event for which no handler was called. Flow control ignores such
// an outcome, because it says nothing about the receiver.
func (r *Runner) finishWithoutHandler(row *queue.Row, kind dispatch.Kind, reason string) {
	r.finish(row, &dispatch.Outcome{Kind: kind, Error: reason, Passed: true}, nil)
}

// finish returns an outcome to the queue, which passes it on to be committed.
func (r *Runner) finish(row *queue.Row, result *dispatch.Outcome, report func(dispatch.Outcome)) {
	wakeLoop := row.Queue().End(queue.Outcome{Row: row, Result: result}, report)
	if wakeLoop {
		r.cfg.WakeLoop()
	}
}
