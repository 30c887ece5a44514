package outboxtest

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
)

// sharingCheck finds events that fail only in a shared transaction. The worker would hide that,
// because it repeats them alone.
type sharingCheck struct {
	t      testing.TB
	failed sync.Map // from failureKey to the error in the shared transaction
}

// around makes m return an [outbox.BatchWrapper], without which events share no transactions.
func (c *sharingCheck) around(m outbox.Middleware) outbox.Middleware {
	return func(next outbox.Handler) outbox.Handler { return sharingHandler{m(next), next, c} }
}

type sharingHandler struct {
	outbox.Handler
	next  outbox.Handler
	check *sharingCheck
}

func (h sharingHandler) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error {
		err := next(ctx, events)
		var culprit interface{ FailedEventID() int64 }
		if errors.As(err, &culprit) && ctx.Err() == nil {
			h.check.failed.Store(failureKey{culprit.FailedEventID(), outbox.SubscriberOf(h.next)}, err)
		}
		return err
	}
}

// record compares an event's next result with its failure in a shared transaction.
func (c *sharingCheck) record(call outbox.Call) {
	err, failed := c.failed.LoadAndDelete(failureKey{call.Event.ID, call.Subscriber})
	if failed && call.Result == outbox.ResultDelivered {
		c.t.Errorf("%s failed in a shared transaction, but not alone: %v\n"+
			"Has an earlier event left a SET LOCAL behind? To fail once on purpose, check Event.Attempt.", call.Subscriber, err)
	}
}
