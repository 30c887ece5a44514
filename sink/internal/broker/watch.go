// Package broker has the parts that the sinks of all brokers share, and that users do not need.
package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/stopping"
)

const (
	// silentFor is how long a worker that stops waits for a broker that confirms nothing.
	silentFor = time.Second
	// closeWithin bounds the wait for a client that takes leave of its broker.
	closeWithin = 250 * time.Millisecond
)

// Send sends events, and returns an error or nil for each. After an event that has failed, the
// results of its aggregate do not count.
//
// The handler's timeout does not end ctx: cut off halfway, nobody would know whether an event is
// there. So Send needs limits of its own. ctx ends when the delivery is abandoned or the sink is
// closed. Send must return at the latest when both ctx has ended and the client is closed.
type Send func(ctx context.Context, events []*event.Event) []error

// ErrClosed is the reason why a closed sink delivers nothing.
var ErrClosed = errors.New("the sink is closed")

// Watch runs the deliveries of a sink. It cancels them if the sink is closed, or if the worker
// stops while the broker is silent. The zero value is ready.
type Watch struct {
	confirmed atomic.Int64

	once  sync.Once
	open  context.Context // ends with Close
	close context.CancelFunc
}

func (w *Watch) init() {
	w.once.Do(func() { w.open, w.close = context.WithCancel(context.Background()) })
}

// Close cancels the running deliveries with the cause [ErrClosed], and refuses later ones.
func (w *Watch) Close() {
	w.init()
	w.close()
}

// Confirmed notes that the broker has taken a message.
func (w *Watch) Confirmed() { w.confirmed.Add(1) }

// One delivers an event.
func (w *Watch) One(ctx context.Context, e *event.Event, send Send) error {
	return w.run(ctx, func(ctx context.Context) error { return send(ctx, []*event.Event{e})[0] })
}

// Batch delivers many events.
func (w *Watch) Batch(ctx context.Context, events []*event.Event, send Send) error {
	return w.run(ctx, func(ctx context.Context) error {
		var failed dispatch.BatchError
		for i, err := range send(ctx, events) {
			failed.Fail(i, err)
		}
		return failed.Err()
	})
}

func (w *Watch) run(ctx context.Context, deliver func(context.Context) error) error {
	w.init()
	if w.open.Err() != nil {
		return dispatch.Unavailable(ErrClosed)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	unwatch := context.AfterFunc(w.open, func() { cancel(ErrClosed) })
	defer unwatch()

	done := start(func() error { return deliver(ctx) })
	select {
	case err := <-done:
		return err
	case <-stopping.From(ctx):
	}
	for {
		before := w.confirmed.Load()
		select {
		case err := <-done:
			return err
		case <-time.After(silentFor):
		}
		if w.confirmed.Load() == before {
			return dispatch.Unavailable(errors.New("the worker has stopped before the broker answered"))
		}
	}
}

// Within waits for a call of a client that ignores contexts, until ctx ends.
func Within(ctx context.Context, call func() error) error {
	select {
	case err := <-start(call):
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close closes a client. If the broker is silent, that goes on in the background.
func Close(closeClient func()) {
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
	defer cancel()
	_ = Within(ctx, func() error { closeClient(); return nil })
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
