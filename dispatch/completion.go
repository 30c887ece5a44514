package dispatch

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/event"
)

// Completion is carried in the context of a [Transactional] handler. It tracks whether the handler
// has recorded its success.
type Completion struct {
	Subscriber string
	Done       bool // whether the handler's transaction has recorded the delivery
	// By is the handler that has set Done, or nil if that was not a [SelfCompleting] one.
	By SelfCompleting
	// Unconfirmed is the id of the transaction that has recorded the delivery, or 0 if that
	// transaction is known to have committed. See [WithConfirmation].
	Unconfirmed int64
	// Timeout is the handler's timeout, or 0 if it has none.
	Timeout time.Duration
}

type completionKey struct{}

// CompletionOf returns the Completion in a handler's context, or nil if the handler is not
// [Transactional].
func CompletionOf(ctx context.Context) *Completion {
	c, _ := ctx.Value(completionKey{}).(*Completion)
	return c
}

// Transactional declares that the handler records its success in its own transaction.
func Transactional() SubscribeOption { return func(s *subscription) { s.transactional = true } }

// SelfCompleting is a [Handler] that is [Transactional] without needing that option.
type SelfCompleting interface {
	Handler
	Transactional()
}

// WithConfirmation lets confirm decide the result of a [Transactional] call that has returned nil
// with an unconfirmed [Completion]. confirm runs after all middleware, because middleware may be
// what commits the transaction. Package outbox uses it to detect a rollback.
func WithConfirmation(confirm Handler) SubscribeOption {
	return func(s *subscription) { s.confirm = confirm }
}

var errNotCompleted = errors.New("the handler returned nil without Complete in its transaction, or that transaction was not committed")

// completingHandler adds a [Completion] to the context, and fails a call that returns nil without
// completing it.
type completingHandler struct {
	Handler
	sub *subscription
}

func (h completingHandler) Handle(ctx context.Context, e *event.Event) error {
	c := &Completion{Subscriber: h.sub.name}
	if h.sub.stallMonitor == nil {
		c.Timeout = h.sub.timeout
	}
	err := h.Handler.Handle(context.WithValue(ctx, completionKey{}, c), e)
	if err != nil {
		return err
	}
	if !c.Done {
		return errNotCompleted
	}
	if completed, ok := ctx.Value(completedKey{}).(*atomic.Bool); ok {
		completed.Store(true)
	}
	unconfirmed, ok := ctx.Value(unconfirmedKey{}).(*atomic.Bool)
	if ok && c.Unconfirmed != 0 {
		unconfirmed.Store(true)
	}
	return nil
}

// completedKey is the context key of the flag that a [completingHandler] sets when it succeeds.
type completedKey struct{}

// unconfirmedKey is the context key of the flag that a [completingHandler] sets for the
// [confirmingHandler] on the other side of the middleware.
type unconfirmedKey struct{}

// confirmingHandler implements [WithConfirmation].
type confirmingHandler struct{ next, confirm Handler }

func (h confirmingHandler) Handle(ctx context.Context, e *event.Event) error {
	var unconfirmed atomic.Bool
	err := h.next.Handle(context.WithValue(ctx, unconfirmedKey{}, &unconfirmed), e)
	if err != nil || !unconfirmed.Load() {
		return err
	}
	return h.confirm.Handle(ctx, e)
}
