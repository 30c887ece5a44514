package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// recordDelivery returns a handler that records its delivery, and then returns err. unconfirmed is
// the id of its transaction, or 0 if that has committed.
func recordDelivery(unconfirmed int64, err error) dispatch.HandlerFunc {
	return func(ctx context.Context, _ *event.Event) error {
		c := dispatch.CompletionOf(ctx)
		c.Done = true
		c.Unconfirmed = unconfirmed
		return err
	}
}

func TestTransactionalHandlerMustCommitItsDelivery(t *testing.T) {
	t.Parallel()
	committed := dispatch.HandlerFunc(succeed)
	rolledBack := failWith(errors.New("rolled back"))
	for _, tc := range []struct {
		name    string
		handler dispatch.HandlerFunc
		confirm dispatch.Handler
		failure string // empty if the event is delivered
	}{
		{"a known commit needs no confirmation", recordDelivery(0, nil), rolledBack, ""},
		{"a confirmed commit delivers the event", recordDelivery(7, nil), committed, ""},
		{"without a way to confirm, the handler is trusted", recordDelivery(7, nil), nil, ""},
		{"a rollback is a failure", recordDelivery(7, nil), rolledBack, "rolled back"},
		{"nil without a recorded delivery is a failure", succeed, committed, "returned nil without Complete"},
		{"an error after the recorded delivery is a failure", recordDelivery(0, errBoom), committed, "boom"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d := newDispatcher(t, dispatch.Config{})
			subscribe(t, d, "ledger", tc.handler, dispatch.Transactional(), dispatch.WithConfirmation(tc.confirm))
			out := d.Dispatch(t.Context(), 0, newEvent())
			if tc.failure == "" {
				wantEqual(t, "outcome", out, dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true})
				return
			}
			wantEqual(t, "outcome", out.Kind, dispatch.Retry)
			wantContains(t, "error", out.Error, tc.failure)
		})
	}
}

func TestConfirmationFollowsMiddlewareThatCommits(t *testing.T) {
	t.Parallel()
	for commitErr, want := range map[error][]string{nil: {"commit", "confirm"}, errBoom: {"commit"}} {
		var steps []string
		d := newDispatcher(t, dispatch.Config{})
		d.Use(func(next dispatch.Handler) dispatch.Handler {
			return dispatch.HandlerFunc(func(ctx context.Context, e *event.Event) error {
				err := next.Handle(ctx, e)
				steps = append(steps, "commit")
				return errors.Join(err, commitErr)
			})
		})
		confirm := dispatch.HandlerFunc(func(context.Context, *event.Event) error {
			steps = append(steps, "confirm")
			return nil
		})
		subscribe(t, d, "ledger", recordDelivery(7, nil), dispatch.Transactional(), dispatch.WithConfirmation(confirm))
		d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, fmt.Sprint("steps if the commit returns ", commitErr), steps, want)
	}
}

type selfCompleting struct {
	dispatch.HandlerFunc
	backPressure bool
}

func (selfCompleting) Transactional()       {}
func (h selfCompleting) BackPressure() bool { return h.backPressure }

func TestCompletionOf(t *testing.T) {
	t.Parallel()
	var got *dispatch.Completion
	h := dispatch.HandlerFunc(func(ctx context.Context, _ *event.Event) error {
		got = dispatch.CompletionOf(ctx)
		return nil
	})
	for name, tc := range map[string]struct {
		handler dispatch.Handler
		want    *dispatch.Completion
	}{
		"a plain handler":           {h, nil},
		"a self-completing handler": {selfCompleting{h, false}, &dispatch.Completion{Subscriber: "ledger", Timeout: time.Hour}},
		"one without a timeout":     {selfCompleting{h, true}, &dispatch.Completion{Subscriber: "ledger"}},
	} {
		d := newDispatcher(t, dispatch.Config{Timeout: time.Hour})
		must(t, d.Subscribe(eventType, "ledger", tc.handler))
		d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, "completion of "+name, got, tc.want)
	}
}

// The settler would otherwise wait in vain for the receipt of an event that a middleware has
// dropped.
func TestOnlyMiddlewareOverrulesATransactionalHandler(t *testing.T) {
	t.Parallel()
	ignoreError := func(next dispatch.Handler) dispatch.Handler {
		return dispatch.HandlerFunc(func(ctx context.Context, e *event.Event) error {
			_ = next.Handle(ctx, e)
			return nil
		})
	}
	skip := func(dispatch.Handler) dispatch.Handler { return dispatch.HandlerFunc(succeed) }
	for name, tc := range map[string]struct {
		middleware dispatch.Middleware
		err        error
		overruled  bool
	}{
		"a success is passed on": {ignoreError, nil, false},
		"an error is dropped":    {ignoreError, errBoom, true},
		"the handler is skipped": {skip, nil, true},
	} {
		d := newDispatcher(t, dispatch.Config{})
		d.Use(tc.middleware)
		subscribe(t, d, "ledger", recordDelivery(0, tc.err), dispatch.Transactional())
		out := d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, name, out, dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true, Overruled: tc.overruled})
	}
}
