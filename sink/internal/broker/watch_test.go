package broker

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/batches"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

func TestStopWaitsWhileTheBrokerConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run, stop := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, stop)
		var w Watch
		began := time.Now()
		w.Send = func(ctx context.Context, _ []*event.Event) []error {
			time.Sleep(time.Minute) // silence before the stop does not count
			for range 7 {
				time.Sleep(700 * time.Millisecond)
				w.Confirmed()
			}
			<-ctx.Done()
			return []error{nil}
		}
		err := w.Handle(handlerctx.WithShutdown(run, run), nil)
		if took := time.Since(began); dispatch.ScopeOf(err) != dispatch.ScopeReceiver || took != 66*time.Second {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

func TestPanicOfAClient(t *testing.T) {
	w := Watch{Send: func(context.Context, []*event.Event) []error { panic("client") }}
	err := w.HandleBatch(t.Context(), nil)
	if err == nil || err.Error() != "panic: client" {
		t.Error(err)
	}
}

// Events 0, 2 and 3 have one aggregate. The sink stops that aggregate at event 2.
func TestBatchListsOnlyWhatWasSent(t *testing.T) {
	events := []*event.Event{{AggregateType: "a"}, {AggregateType: "b"}, {AggregateType: "a"}, {AggregateType: "a"}}
	for i, e := range events {
		e.ID = int64(i)
	}
	errs := make([]error, len(events))
	expect.NoError(t, listResults(events, errs))
	allocations := testing.AllocsPerRun(10, func() { _ = listResults(events, errs) })
	expect.Equal(t, "allocations without a failure", allocations, 0)

	errs[2] = errors.New("rejected")
	var want dispatch.BatchError
	for i := range 3 {
		want.Fail(i, batches.Result{Batch: events, Err: errs[i]})
	}
	expect.Equal(t, "lists the first three events", reflect.DeepEqual(listResults(events, errs), &want), true)
}
