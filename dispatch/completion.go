package dispatch

import (
	"context"
	"errors"

	"github.com/outbox/outbox/event"
)

// Completion is carried in the context of a [Transactional] handler. It tracks whether the handler
// has recorded its success.
type Completion struct {
	Subscriber string
	Done       bool // whether the handler's transaction has recorded the delivery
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

var errNotCompleted = errors.New("the handler returned nil without Complete in its transaction")

// completingHandler adds a [Completion] to the context, and fails a call that returns nil without
// completing it.
type completingHandler struct {
	Handler
	subscriber string
}

func (h completingHandler) Handle(ctx context.Context, e *event.Event) error {
	c := &Completion{Subscriber: h.subscriber}
	err := h.Handler.Handle(context.WithValue(ctx, completionKey{}, c), e)
	if err == nil && !c.Done {
		return errNotCompleted
	}
	return err
}
