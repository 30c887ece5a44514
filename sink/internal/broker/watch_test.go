package broker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

func TestStopWaitsWhileTheBrokerConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run, stop := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, stop)
		var w Watch
		began := time.Now()
		err := w.One(handlerctx.WithShutdown(run, run), nil, func(ctx context.Context, _ []*event.Event) []error {
			time.Sleep(time.Minute) // silence before the stop does not count
			for range 7 {
				time.Sleep(700 * time.Millisecond)
				w.Confirmed()
			}
			<-ctx.Done()
			return []error{nil}
		})
		if took := time.Since(began); dispatch.ScopeOf(err) != dispatch.ScopeReceiver || took != 66*time.Second {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

func TestPanicOfAClient(t *testing.T) {
	err := new(Watch).Batch(t.Context(), nil, func(context.Context, []*event.Event) []error {
		panic("client")
	})
	if err == nil || err.Error() != "panic: client" {
		t.Error(err)
	}
}
