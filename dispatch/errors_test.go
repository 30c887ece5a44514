package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestScopesOfFailure(t *testing.T) {
	t.Parallel()
	no := errors.New("no")
	for name, c := range map[string]struct {
		err         error
		scope       dispatch.Scope
		free, pause time.Duration // free is the delay of an attempt that does not count
	}{
		"plain":               {no, dispatch.ScopeEvent, 0, 0},
		"retry after":         {dispatch.RetryAfter(time.Hour, no), dispatch.ScopeEvent, time.Hour, 0},
		"permanent outweighs": {dispatch.Blocked(dispatch.Permanent(no)), dispatch.ScopeEvent, 0, 0},
		"blocked":             {fmt.Errorf("send: %w", dispatch.Blocked(no)), dispatch.ScopeDestination, 5 * time.Second, 0},
		"blocked for long":    {dispatch.RetryAfter(time.Hour, dispatch.Blocked(no)), dispatch.ScopeDestination, time.Hour, 0},
		"perhaps blocked":     {dispatch.PerhapsBlocked(no), dispatch.ScopeDestination, 0, 0},
		"outermost mark":      {dispatch.Blocked(dispatch.Unavailable(no)), dispatch.ScopeDestination, 5 * time.Second, 0},
		"overloaded":          {dispatch.Overloaded(no), dispatch.ScopeReceiver, time.Second, 0},
		"throttled":           {dispatch.Throttled(-1, no), dispatch.ScopeRate, time.Second, 0},
		"throttled for long":  {dispatch.Throttled(time.Hour, no), dispatch.ScopeRate, time.Hour, time.Hour},
		"unavailable":         {dispatch.Unavailable(no), dispatch.ScopeReceiver, time.Second, 0},
		"down for long":       {dispatch.RetryAfter(time.Hour, dispatch.Unavailable(no)), dispatch.ScopeReceiver, time.Hour, time.Hour},
		"network":             {&net.OpError{Op: "read", Err: no}, dispatch.ScopeReceiver, 0, 0},
	} {
		d, err := dispatch.New(dispatch.Config{})
		if err == nil {
			err = d.Subscribe("Paid", "mail", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return c.err }))
		}
		if err != nil {
			t.Fatal(err)
		}
		o := d.Dispatch(t.Context(), 0, &event.Event{Type: "Paid", Attempt: 1})
		wantEqual(t, name+": scope of the outcome", o.Scope, c.scope)
		wantEqual(t, name+": scope of the error", dispatch.ScopeOf(c.err), c.scope)
		wantEqual(t, name+": free", o.Free, c.free > 0)
		wantEqual(t, name+": pause", o.Pause, c.pause)
		if o.Free {
			wantEqual(t, name+": delay", o.Delay, c.free)
		}
	}
	if err := errors.Join(dispatch.Blocked(nil), dispatch.Overloaded(nil)); err != nil {
		t.Errorf("a wrapper turned nil into an error: %v", err)
	}
}

func TestOutcomeSaysWhetherTheReceiverIsAtFault(t *testing.T) {
	t.Parallel()
	type blame struct{ unavailable, surely, overloaded bool }
	for name, tc := range map[string]struct {
		wrap func(error) error
		want blame
	}{
		"Permanent":          {dispatch.Permanent, blame{}},
		"Undeliverable":      {dispatch.Undeliverable, blame{surely: true}},
		"Unavailable":        {dispatch.Unavailable, blame{unavailable: true, surely: true}},
		"PerhapsUnavailable": {dispatch.PerhapsUnavailable, blame{unavailable: true}},
		"Overloaded":         {dispatch.Overloaded, blame{unavailable: true, overloaded: true}},
		"Blocked":            {dispatch.Blocked, blame{surely: true}},
		"PerhapsBlocked":     {dispatch.PerhapsBlocked, blame{unavailable: true}},
	} {
		d := newDispatcher(t, dispatch.Config{})
		subscribe(t, d, "mail", failWith(tc.wrap(errBoom)))
		out := d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, "flags after "+name, blame{out.Unavailable, out.Surely, out.Overloaded}, tc.want)
		wantEqual(t, name+"(nil)", tc.wrap(nil), nil)
	}
}

func TestRequestedRetriesAreSpreadToAThousandASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		subscribe(t, d, "mail", failWith(dispatch.RetryAfter(time.Minute, errBoom)))
		for i := range time.Duration(3) {
			wantEqual(t, "delay", d.Dispatch(t.Context(), 0, newEvent()).Delay, time.Minute+i*time.Millisecond)
		}
	})
}

func TestDelayWithoutAnErrorIsAPlainFailure(t *testing.T) {
	t.Parallel()
	for wrapper, errs := range map[string][]error{
		"RetryAfter": {dispatch.RetryAfter(1, nil), dispatch.RetryAfter(time.Hour, dispatch.Unavailable(nil))},
		"Throttled":  {dispatch.Throttled(-1, nil), dispatch.Throttled(0, nil), dispatch.Throttled(time.Hour, nil)},
	} {
		for _, err := range errs {
			d := newDispatcher(t, dispatch.Config{Retry: oneMinute()})
			subscribe(t, d, "mail", failWith(err))
			out := d.Dispatch(t.Context(), 0, newEvent())
			wantContains(t, "error", out.Error, "nil error to "+wrapper)
			want := dispatch.Outcome{Kind: dispatch.Retry, Delay: time.Minute, Error: out.Error, Ended: out.Ended}
			wantEqual(t, "outcome of "+wrapper, out, want)
		}
	}
}

func TestPermanentFailureBesideAnOutage(t *testing.T) {
	t.Parallel()
	type wrapper = func(error) error
	finals := map[string]wrapper{"Permanent": dispatch.Permanent, "Undeliverable": dispatch.Undeliverable, "backoff.Permanent": backoff.Permanent}
	outages := map[string]wrapper{
		"Unavailable":        dispatch.Unavailable,
		"Blocked":            dispatch.Blocked,
		"Overloaded":         dispatch.Overloaded,
		"PerhapsUnavailable": dispatch.PerhapsUnavailable,
		"Throttled":          func(err error) error { return dispatch.Throttled(time.Hour, err) },
		"a network error":    func(err error) error { return &net.OpError{Op: "dial", Err: errBoom} },
	}
	// outcomesOf returns the outcomes of err from Handle, in a BatchError there, and in a batch.
	outcomesOf := func(err error) (outcomes []dispatch.Outcome) {
		for i, answer := range []error{err, listing(0, err), listing(0, err), err} {
			d := newDispatcher(t, dispatch.Config{Retry: oneMinute()})
			must(t, d.Subscribe(eventType, "s", &refusing{answer}))
			var out dispatch.Outcome
			if i < 2 {
				out = d.Dispatch(t.Context(), 0, newEvent())
			} else {
				out = deliverBatch(t.Context(), d, eventType)[0]
			}
			out.Error = ""
			out.Ended = time.Time{}
			outcomes = append(outcomes, out)
		}
		return outcomes
	}
	for a, final := range finals {
		for b, outage := range outages {
			rejected := final(errors.New("rejected"))
			away := outage(errBoom)
			twice := resultsOf(away)
			twice.Fail(0, rejected)
			for shape, err := range map[string]error{
				"joined":                  errors.Join(rejected, away),
				"joined in reverse":       errors.Join(away, rejected),
				"in one text":             fmt.Errorf("%w, and %w", rejected, away),
				"joined deep":             fmt.Errorf("send: %w", errors.Join(errBoom, errors.Join(rejected), fmt.Errorf("b: %w", away))),
				"around a join":           outage(errors.Join(rejected, errBoom)),
				"beside one given up":     errors.Join(final(dispatch.Throttled(time.Minute, errBoom)), away),
				"in two lists":            errors.Join(listing(0, rejected), listing(0, away)),
				"in two lists in reverse": errors.Join(listing(0, away), listing(0, rejected)),
				"beside a list":           errors.Join(rejected, listing(0, away)),
				"listed twice":            twice,
			} {
				what := a + " and " + b + ", " + shape
				wantEqual(t, what, outcomesOf(err), outcomesOf(away))
				wantEqual(t, what+", in outboxtest", outcomesOf(dispatch.Impatient(err))[0].Kind, dispatch.Retry)
			}
			wantEqual(t, a+" around "+b, kindsOf(outcomesOf(final(away))), "dead dead dead dead")
			wantEqual(t, a+" around a join with "+b, kindsOf(outcomesOf(final(errors.Join(errBoom, away)))), "dead dead dead dead")
			if b != "a network error" {
				wantEqual(t, b+" around "+a, kindsOf(outcomesOf(outage(rejected))), "dead dead dead dead")
			}
		}
	}
}
