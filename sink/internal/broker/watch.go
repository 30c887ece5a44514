// Package broker contains the internal code that the Kafka, NATS, RabbitMQ and Redis sinks share.
package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/batches"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/sink/message"
)

const (
	// silenceTimeout is how long a stopping worker waits for the broker's next confirmation.
	silenceTimeout = time.Second
	// closeTimeout limits the wait for a client to disconnect.
	closeTimeout = 250 * time.Millisecond
)

// Send sends events, and returns an error or nil for each. Once an event has failed, the results
// for the later events of its aggregate are ignored.
//
// The handler's timeout does not cancel ctx, because an interrupted send leaves it unknown whether
// the broker has the event. Send must therefore apply its own timeouts. ctx is canceled when the
// delivery is abandoned or the sink is closed. Send must return at the latest when ctx is canceled
// and the client is closed.
type Send func(ctx context.Context, events []*event.Event) []error

// ErrClosed is the error of deliveries to a closed sink.
var ErrClosed = errors.New("the sink is closed")

// Watch runs the deliveries of a sink, and keeps an unresponsive broker from blocking a shutdown.
// It cancels a delivery if the sink is closed, or if the worker is stopping and the broker confirms
// nothing for silenceTimeout. A sink embeds it to become a [dispatch.BatchHandler].
type Watch struct {
	// Send is the sink's own part of a delivery.
	Send Send
	// Check returns an error for an event that the sink must not send. Optional.
	Check func(*event.Event) error

	confirmed atomic.Int64

	once     sync.Once
	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc
}

func (w *Watch) init() {
	w.once.Do(func() { w.lifetime, w.cancel = context.WithCancel(context.Background()) })
}

// Close cancels the running deliveries with the cause [ErrClosed], and rejects later ones.
func (w *Watch) Close() {
	w.init()
	w.cancel()
}

// Confirmed records that the broker has acknowledged a message, and so is still making progress.
func (w *Watch) Confirmed() { w.confirmed.Add(1) }

// Handle delivers one event.
func (w *Watch) Handle(ctx context.Context, e *event.Event) error {
	return w.run(ctx, func(ctx context.Context) error { return w.sendChecked(ctx, []*event.Event{e})[0] })
}

// HandleBatch delivers a batch of events, in order within each aggregate.
func (w *Watch) HandleBatch(ctx context.Context, events []*event.Event) error {
	return w.run(ctx, func(ctx context.Context) error { return listResults(events, w.sendChecked(ctx, events)) })
}

// listResults returns the results of a [Send] as a [dispatch.BatchError], or nil if all events were
// delivered. It lists no success behind an aggregate's failure, because that event may be unsent.
func listResults(events []*event.Event, errs []error) error {
	if cmp.Or(errs...) == nil {
		return nil
	}
	var results dispatch.BatchError
	for _, run := range message.Runs(events) {
		stopped := false
		for _, i := range run {
			stopped = stopped || errs[i] != nil
			if errs[i] != nil || !stopped {
				// A handler around the sink may have sorted or filtered these events.
				results.Fail(i, batches.Result{Batch: events, Err: errs[i]})
			}
		}
	}
	return results.Err()
}

func (w *Watch) run(ctx context.Context, deliver func(context.Context) error) error {
	w.init()
	if w.lifetime.Err() != nil {
		return dispatch.Unavailable(ErrClosed)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	unwatch := context.AfterFunc(w.lifetime, func() { cancel(ErrClosed) })
	defer unwatch()

	done := start(func() error { return deliver(ctx) })
	select {
	case err := <-done:
		return err
	case <-handlerctx.Shutdown(ctx):
	}

	// The worker is stopping. Keep waiting only as long as confirmations arrive.
	for {
		before := w.confirmed.Load()
		select {
		case err := <-done:
			return err
		case <-time.After(silenceTimeout):
		}
		if w.confirmed.Load() == before {
			return dispatch.Unavailable(errors.New("the worker has stopped before the broker answered"))
		}
	}
}

// Within runs a call that cannot be canceled, and waits for it until ctx ends. After that the call
// continues in the background.
func Within(ctx context.Context, call func() error) error {
	select {
	case err := <-start(call):
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close calls closeClient and waits at most closeTimeout. If the broker does not respond, closing
// continues in the background.
func Close(closeClient func()) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = Within(ctx, func() error {
		closeClient()
		return nil
	})
}

// start runs a call in a goroutine. A panic becomes an error, as in a handler's own goroutine.
func start(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if value := recover(); value != nil {
				done <- fmt.Errorf("panic: %v", value)
			}
		}()
		done <- call()
	}()
	return done
}
