package deliver

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestHandlersNeedTheOwnership(t *testing.T) {
	for _, owns := range []bool{true, false} {
		ls := queue.New(queue.Limits{Concurrency: 1, LaneCap: 1}, func(queue.Outcome) {})
		ls.OfferPage([]*queue.Row{{ID: 1, Payload: []byte("{}"), OccurredAt: pgtype.Timestamptz{Valid: true}, Origin: &queue.Origin{}}})
		queues := &queue.Set{}
		handled := false
		queues.Add(ls)
		runner := New(Config{
			Queues: func() *queue.Set { return queues }, Owns: func() bool { return owns },
			Deliver: func(context.Context, int, *event.Event, func(dispatch.Outcome)) { handled = true },
		})
		runner.Start()
		runner.Stop()
		if handled != owns {
			t.Errorf("owns: %t, handled: %t", owns, handled)
		}
	}
}
