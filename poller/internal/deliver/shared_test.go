package deliver

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// transactions is a [dispatch.TxSharer] that commits whenever the handlers succeed in time.
type transactions struct{ w *worker }

func (transactions) Admit(ctx context.Context) (context.Context, func(), error) {
	return ctx, func() {}, nil
}

func (tx transactions) ShareTx(ctx context.Context, events []*event.Event, work func(context.Context) error) error {
	tx.w.recordCall(events)
	err := work(ctx)
	return errors.Join(err, ctx.Err())
}

// shareTransactions lets the events of the type Paid share transactions.
func (w *worker) shareTransactions() {
	d, err := dispatch.New(dispatch.Config{Timeout: time.Hour})
	if err != nil {
		w.t.Fatal(err)
	}
	handler := dispatch.HandlerFunc(func(_ context.Context, e *event.Event) error {
		outcome := w.handle(e.ID)
		if outcome.Kind != dispatch.Delivered {
			return errors.New("the handler has failed")
		}
		return nil
	})
	if err := d.Subscribe("Paid", "ledger", handler, dispatch.Transactional(), dispatch.WithSharedTx(transactions{w})); err != nil {
		w.t.Fatal(err)
	}
	if err := d.Subscribe("Sent", "ledger", handler); err != nil {
		w.t.Fatal(err)
	}
	w.cfg.SharedTx = d.SharedTx
}

func TestSharedTransactions(t *testing.T) {
	t.Parallel()
	scenario(t, "a commit delivers the events of several aggregates", func(_ *testing.T, w *worker) {
		w.shareTransactions()
		w.run(w.row(100), w.row(200))
		w.expectCalls("[100 200]", "both events were ready")
		w.expectOutcomes(dispatch.Delivered, 100, 200)
	})
	scenario(t, "after a rollback each event runs alone", func(_ *testing.T, w *worker) {
		w.shareTransactions()
		w.failOn(dispatch.Retry, 101)
		w.run(w.row(100), w.row(101), w.row(200), w.row(300, undecodable))
		w.expectCalls("[100 101 200] 100 200 101", "the transaction counts for nothing")
		w.expectOutcomes(dispatch.Delivered, 100, 200)
		w.expectOutcomes(dispatch.Retry, 101)
		w.expectOutcomes(dispatch.Dead, 300)
		w.expectWake(true, "the lanes have changed without a settlement")
	})
	scenario(t, "at the timeout only the aggregate of the running handler keeps waiting", func(_ *testing.T, w *worker) {
		w.shareTransactions()
		w.limits.Concurrency = 2
		w.slowOn(200)
		w.run(w.row(100), w.row(200), w.row(201), w.row(300)) // The second slot takes event 300.
		w.expectOutcomes(dispatch.Delivered, 300)
		sleep(time.Second)
		w.expectOutcomes(dispatch.Delivered, 100, 300)
		w.expectWake(true, "the lanes have changed without a settlement")
		sleep(2 * time.Minute) // Event 200 runs to its end, and then again alone.
		w.expectOutcomes(dispatch.Delivered, 100, 200, 201, 300)
	})
}
