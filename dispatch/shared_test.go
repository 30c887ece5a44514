package dispatch_test

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

// sharer is a [dispatch.TxSharer] that keeps the ids of the events whose transactions committed.
type sharer struct {
	pool
	commitErr error
	committed []int64
}

func (s *sharer) ShareTx(ctx context.Context, events []*event.Event, work func(context.Context) error) error {
	workErr := work(ctx)
	if err := cmp.Or(workErr, ctx.Err(), s.commitErr); err != nil {
		return err
	}
	for _, e := range events {
		s.committed = append(s.committed, e.ID)
	}
	return nil
}

// ledger is a subscriber whose events share transactions. It declines received events.
type ledger struct {
	*dispatch.SharedTx
	sharer
	seen    *observer
	handled []int64 // the events whose handler has started
	stalled []int64 // the events that were reported as running at a timeout
}

func newLedger(t *testing.T, h dispatch.HandlerFunc, middleware ...dispatch.Middleware) *ledger {
	t.Helper()
	d, seen := newObserved(t, dispatch.Config{})
	l := &ledger{seen: seen}
	subscribe(t, d, "ledger", func(ctx context.Context, e *event.Event) error {
		l.handled = append(l.handled, e.ID)
		return h(ctx, e)
	}, dispatch.Transactional(), dispatch.WithSharedTx(&l.sharer), dispatch.WithReceived(false))
	d.Use(middleware...)
	l.SharedTx = d.SharedTx(0, eventType)
	return l
}

func (l *ledger) deliver(ctx context.Context, events []*event.Event) []dispatch.Outcome {
	return l.Deliver(ctx, events, func(running *event.Event) { l.stalled = append(l.stalled, running.ID) })
}

// onSecond returns a handler that calls h for event 2, and succeeds for the others.
func onSecond(h dispatch.HandlerFunc) dispatch.HandlerFunc {
	return func(ctx context.Context, e *event.Event) error {
		if e.ID == 2 {
			return h(ctx, e)
		}
		return nil
	}
}

func TestSharedTransaction(t *testing.T) {
	t.Parallel()
	inFakeTime(t, "delivers its events in order, except for the skipped ones", func(t *testing.T) {
		l := newLedger(t, func(ctx context.Context, e *event.Event) error {
			carried, _ := event.FromContext(ctx)
			wantEqual(t, "event in the context", carried, e)
			want := &dispatch.Completion{Subscriber: "ledger", Timeout: 800 * time.Millisecond}
			wantEqual(t, "completion", dispatch.CompletionOf(ctx), want)
			time.Sleep(time.Duration(e.ID) * time.Millisecond)
			return nil
		})
		events := newEvents(3)
		events[1].Metadata.Source = "/elsewhere"
		wantEqual(t, "outcomes", l.deliver(t.Context(), events), []dispatch.Outcome{
			{Kind: dispatch.Delivered, Receipt: true},
			{Kind: dispatch.Delivered, Passed: true},
			{Kind: dispatch.Delivered, Receipt: true},
		})
		wantEqual(t, "handled events", l.handled, []int64{1, 3})
		wantEqual(t, "committed events", l.committed, []int64{1, 3})
		wantEqual(t, "connections in use", l.inUse, 0)
		wantEqual(t, "calls", l.seen.calls, []dispatch.Call{
			{Event: events[0], Subscriber: "ledger", Result: dispatch.ResultDelivered, Took: time.Millisecond},
			{Event: events[2], Subscriber: "ledger", Result: dispatch.ResultDelivered, Took: 3 * time.Millisecond},
		})
	})
	inFakeTime(t, "does not begin if all events are skipped", func(t *testing.T) {
		l := newLedger(t, succeed)
		events := newEvents(1)
		events[0].Metadata.Source = "/elsewhere"
		wantEqual(t, "outcomes", l.deliver(t.Context(), events), nil)
		wantEqual(t, "log", l.seen.String(), "")
	})
	inFakeTime(t, "does not begin without admission", func(t *testing.T) {
		l := newLedger(t, succeed)
		l.closed = true
		wantEqual(t, "outcomes", l.deliver(t.Context(), newEvents(2)), nil)
		wantEqual(t, "handled events", l.handled, nil)
	})
	inFakeTime(t, "has not failed if a shutdown interrupts it", func(t *testing.T) {
		l := newLedger(t, untilCancelled)
		before := l.Limit()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		wantEqual(t, "outcomes", l.deliver(ctx, newEvents(2)), nil)
		wantEqual(t, "limit", l.Limit(), before)
		wantEqual(t, "log", l.seen.String(), "")
	})
}

func TestFailedSharedTransactionCountsForNothing(t *testing.T) {
	t.Parallel()
	exit := func(context.Context, *event.Event) error {
		runtime.Goexit()
		return nil
	}
	for _, tc := range []struct {
		name      string
		second    dispatch.HandlerFunc
		commitErr error
		handled   []int64
		reason    string
	}{
		{"a handler fails", failWith(errBoom), nil, []int64{1, 2}, "event 2: boom"},
		{"a handler fails permanently", failWith(dispatch.Permanent(errBoom)), nil, []int64{1, 2}, "event 2: boom"},
		{"a handler panics", panicsDeepInside, nil, []int64{1, 2}, "event 2: panic: deep"},
		{"a handler ends its goroutine", exit, nil, []int64{1, 2}, "did not run to its end"},
		{"the commit fails", succeed, errBoom, []int64{1, 2, 3}, "boom"},
	} {
		inFakeTime(t, tc.name, func(t *testing.T) {
			l := newLedger(t, onSecond(tc.second))
			l.commitErr = tc.commitErr
			wantEqual(t, "outcomes", l.deliver(t.Context(), newEvents(3)), nil)
			wantEqual(t, "handled events", l.handled, tc.handled)
			wantEqual(t, "committed events", l.committed, nil)
			wantEqual(t, "reported calls", l.seen.calls, nil)
			wantEqual(t, "connections in use", l.inUse, 0)
			wantContains(t, "lines of batch_split", fmt.Sprint(l.seen.lines(t, "batch_split")), tc.reason)
		})
	}
}

func TestSharedTransactionTimeout(t *testing.T) {
	t.Parallel()
	inFakeTime(t, "names the running event at once, waits for it, and starts no other", func(t *testing.T) {
		l := newLedger(t, onSecond(ignoreContextFor(5*time.Second, nil)))
		began := time.Now()
		var stalled string
		outcomes := l.Deliver(t.Context(), newEvents(3), func(running *event.Event) {
			stalled = fmt.Sprintf("event %d after %s", running.ID, time.Since(began))
		})
		wantEqual(t, "outcomes", outcomes, nil)
		wantEqual(t, "stall", stalled, "event 2 after 800ms")
		wantEqual(t, "duration of Deliver", time.Since(began), 5*time.Second)
		wantEqual(t, "handled events", l.handled, []int64{1, 2})
	})
	inFakeTime(t, "suspends sharing for ten seconds, with one warning", func(t *testing.T) {
		l := newLedger(t, untilCancelled)
		for range 2 {
			l.handled = nil
			l.deliver(t.Context(), newEvents(2))
			time.Sleep(10*time.Second - 1)
			wantEqual(t, "limit during the suspension", l.Limit(), 1)
			l.deliver(t.Context(), newEvents(2))
			wantEqual(t, "events handled before and during the suspension", l.handled, []int64{1})
			time.Sleep(time.Nanosecond)
			wantEqual(t, "limit after the suspension", l.Limit(), 2)
		}
		wantEqual(t, "lines of sharing_off", l.seen.levels(t, "sharing_off"), "warn")
	})
	inFakeTime(t, "counts even if the server's timeout arrives before the timer fires", func(t *testing.T) {
		for range 100 { // Timers that are due together fire in a random order.
			l := newLedger(t, ignoreContextFor(800*time.Millisecond, errBoom))
			l.deliver(t.Context(), newEvents(2))
			wantEqual(t, "lines of sharing_off", l.seen.levels(t, "sharing_off"), "warn")
		}
	})
	inFakeTime(t, "applies even if a middleware has detached the context", func(t *testing.T) {
		detach := func(ctx context.Context, events []*event.Event, next dispatch.BatchFunc) error {
			return next(context.WithoutCancel(ctx), events)
		}
		l := newLedger(t, untilCancelled, aroundBatches(detach))
		began := time.Now()
		l.deliver(t.Context(), newEvents(2))
		wantEqual(t, "duration of Deliver", time.Since(began), 800*time.Millisecond)
	})
	inFakeTime(t, "lists a hanging middleware as overdue until it returns", func(t *testing.T) {
		var calls handlerctx.OverdueCalls
		l := newLedger(t, succeed, aroundBatches(func(context.Context, []*event.Event, dispatch.BatchFunc) error {
			time.Sleep(time.Hour)
			call, _ := calls.Oldest()
			wantEqual(t, "overdue subscriber", call.Subscriber, "ledger")
			return errBoom
		}))
		began := time.Now()
		l.deliver(calls.NewContext(t.Context()), newEvents(2))
		wantEqual(t, "duration of Deliver", time.Since(began), time.Hour)
		wantEqual(t, "stalled events", l.stalled, []int64{1})
		_, listed := calls.Oldest()
		wantEqual(t, "overdue after its end", listed, false)
	})
}

func TestOnlyTenFailuresInARowSuspendSharing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, succeed)
		for _, step := range []struct {
			name         string
			commitErr    error
			times, limit int
		}{
			{"a commit, which doubles it", nil, 1, 32},
			{"a failure, which leaves a quarter", errBoom, 1, 8},
			{"another commit", nil, 1, 16},
			{"nine failures in a row", errBoom, 9, 2},
			{"the tenth failure", errBoom, 1, 1},
		} {
			l.commitErr = step.commitErr
			for range step.times {
				l.deliver(t.Context(), newEvents(l.Limit()))
			}
			wantEqual(t, "limit after "+step.name, l.Limit(), step.limit)
		}
		wantEqual(t, "lines of batch_split", l.seen.levels(t, "batch_split"), "info"+strings.Repeat(" debug", 10))
		wantEqual(t, "lines of sharing_off", l.seen.levels(t, "sharing_off"), "warn")
	})
}

func TestTypesShareOnlyWithTheSameSubscriberAndSharer(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	h := selfCompleting{HandlerFunc: succeed}
	shared := dispatch.WithSharedTx(new(sharer))
	must(t, d.Subscribe("A", "ledger", h, shared))
	must(t, d.Subscribe("B", "ledger", h, shared))
	must(t, d.Subscribe("C", "ledger", h, dispatch.WithSharedTx(new(sharer))))
	must(t, d.Subscribe("D", "ledger", h))
	must(t, d.Subscribe("A", "stock", h, shared))
	first := d.SharedTx(0, "A")
	wantEqual(t, "shares with another type", d.SharedTx(0, "B") == first, true)
	wantEqual(t, "shares with another sharer", d.SharedTx(0, "C") == first, false)
	wantEqual(t, "shares with another subscriber", d.SharedTx(1, "A") == first, false)
	wantEqual(t, "shares without the option", d.SharedTx(0, "D") != nil, false)
}
