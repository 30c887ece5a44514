package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

var errBoom = errors.New("boom")

func TestWhatAHandlerReturnsDecides(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		h     dispatch.HandlerFunc
		kind  dispatch.Kind
		delay time.Duration
		err   string
	}{
		{name: "nil publishes", h: succeed, kind: dispatch.Delivered},
		{name: "an error retries by the policy", h: failWith(errBoom), kind: dispatch.Retry, delay: time.Minute, err: "boom"},
		{name: "a context error without a shutdown is an error", h: failWith(context.Canceled), kind: dispatch.Retry, delay: time.Minute, err: "context canceled"},
		{name: "a panic is an error", h: func(context.Context, *event.Event) error { panic("at the disco") }, kind: dispatch.Retry, delay: time.Minute, err: "panic: at the disco"},
		{name: "a panic with an error is an error", h: func(context.Context, *event.Event) error { panic(errBoom) }, kind: dispatch.Retry, delay: time.Minute, err: "panic: boom"},
		{name: "a nil pointer is an error", h: func(_ context.Context, e *event.Event) error { var p *event.Event; *p = *e; return nil }, kind: dispatch.Retry, delay: time.Minute, err: "panic: runtime error: invalid memory address or nil pointer dereference"},
		{name: "Goexit is an error", h: func(context.Context, *event.Event) error { runtime.Goexit(); return nil }, kind: dispatch.Retry, delay: time.Minute, err: "handler ended its goroutine (runtime.Goexit)"},
		{name: "an error whose methods panic is an error", h: failWith(hostileError{}), kind: dispatch.Retry, delay: time.Minute, err: "panic: unwrap"},
		{name: "Permanent is dead", h: failWith(dispatch.Permanent(errBoom)), kind: dispatch.Dead, err: "boom"},
		{name: "a wrapped Permanent is dead", h: failWith(fmt.Errorf("send: %w", dispatch.Permanent(errBoom))), kind: dispatch.Dead, err: "send: boom"},
		{name: "a joined Permanent is dead", h: failWith(errors.Join(errors.New("other"), dispatch.Permanent(errBoom))), kind: dispatch.Dead, err: "other\nboom"},
		{name: "backoff.Permanent is dead", h: failWith(fmt.Errorf("send: %w", backoff.Permanent(errBoom))), kind: dispatch.Dead, err: "send: boom"},
		{name: "RetryAfter sets the delay", h: failWith(dispatch.RetryAfter(7*time.Second, errBoom)), kind: dispatch.Retry, delay: 7 * time.Second, err: "boom"},
		{name: "a wrapped RetryAfter sets the delay", h: failWith(fmt.Errorf("send: %w", dispatch.RetryAfter(7*time.Second, errBoom))), kind: dispatch.Retry, delay: 7 * time.Second, err: "send: boom"},
		{name: "a negative RetryAfter has no effect", h: failWith(dispatch.RetryAfter(-time.Hour, errBoom)), kind: dispatch.Retry, delay: time.Minute, err: "boom"},
		{name: "a zero RetryAfter has no effect", h: failWith(dispatch.RetryAfter(0, errBoom)), kind: dispatch.Retry, delay: time.Minute, err: "boom"},
		{name: "RetryAfter is capped at ten years", h: failWith(dispatch.RetryAfter(1<<63-1, errBoom)), kind: dispatch.Retry, delay: 10 * 365 * 24 * time.Hour, err: "boom"},
		{name: "Unavailable is tried again after a second", h: failWith(fmt.Errorf("send: %w", dispatch.Unavailable(errBoom))), kind: dispatch.Retry, delay: time.Second, err: "send: boom"},
		{name: "RetryAfter overrides the delay of Unavailable", h: failWith(dispatch.RetryAfter(time.Minute, dispatch.Unavailable(errBoom))), kind: dispatch.Retry, delay: time.Minute, err: "boom"},
		{name: "PerhapsUnavailable follows the ladder", h: failWith(dispatch.PerhapsUnavailable(errBoom)), kind: dispatch.Retry, delay: time.Minute, err: "boom"},
		{name: "Permanent outweighs RetryAfter", h: failWith(dispatch.RetryAfter(time.Second, dispatch.Permanent(errBoom))), kind: dispatch.Dead, err: "boom"},
		{name: "Permanent of nil publishes", h: failWith(dispatch.Permanent(nil)), kind: dispatch.Delivered},
		{name: "RetryAfter of nil without a delay publishes", h: failWith(dispatch.RetryAfter(0, nil)), kind: dispatch.Delivered},
		{name: "an error text that PostgreSQL refuses is cleaned", h: failWith(errors.New("a\x00b\xffc")), kind: dispatch.Retry, delay: time.Minute, err: "ab\uFFFDc"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d := newDispatcher(t, dispatch.Config{Retry: oneMinute()})
			subscribe(t, d, "mail", tc.h)
			out := d.Dispatch(t.Context(), 0, newEvent())
			if out.Kind != tc.kind || out.Delay != tc.delay || out.Error != tc.err {
				t.Fatalf("got %s %s %q, want %s %s %q", out.Kind, out.Delay, out.Error, tc.kind, tc.delay, tc.err)
			}
		})
	}
}

type hostileError struct{}

func (hostileError) Error() string { panic("error") }
func (hostileError) Unwrap() error { panic("unwrap") }

func TestTheHandlersContext(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{Timeout: time.Hour})
	event42 := newEvent()
	var kept context.Context
	subscribe(t, d, "a", func(ctx context.Context, e *event.Event) error {
		kept = ctx
		if carried, ok := event.FromContext(ctx); !ok || carried != event42 || e != event42 {
			t.Error("the context does not carry the event")
		}
		if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > time.Hour {
			t.Errorf("deadline = %v (set: %t), want one within the timeout of an hour", deadline, ok)
		}
		return nil
	})
	d.Dispatch(t.Context(), 0, event42)
	wantEqual(t, "error of the context after the call", kept.Err(), context.Canceled)
}

func TestAttempts(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name        string
		maxAttempts int
		retryCount  int
		err         error
		kind        dispatch.Kind
	}{
		{"the ninth failure retries", 0, 8, errBoom, dispatch.Retry},
		{"the tenth failure is dead", 0, 9, errBoom, dispatch.Dead},
		{"RetryAfter uses up no attempt", 0, 9, dispatch.RetryAfter(time.Second, errBoom), dispatch.Retry},
		{"Unavailable uses up no attempt", 0, 9, dispatch.Unavailable(errBoom), dispatch.Retry},
		{"PerhapsUnavailable uses up an attempt", 0, 10, dispatch.PerhapsUnavailable(errBoom), dispatch.Dead},
		{"Impatient makes every attempt count", 0, 9, dispatch.Impatient(dispatch.Unavailable(errBoom)), dispatch.Dead},
		{"Impatient keeps an error permanent", 0, 0, dispatch.Impatient(dispatch.Permanent(errBoom)), dispatch.Dead},
		{"Impatient keeps a success", 0, 0, dispatch.Impatient(nil), dispatch.Delivered},
		{"a redriven event that fails is dead again", 0, 14, errBoom, dispatch.Dead},
		{"a redriven event that succeeds is published", 0, 14, nil, dispatch.Delivered},
		{"the only failure is dead with one attempt", 1, 0, errBoom, dispatch.Dead},
		{"more attempts than the ladder has steps", 20, 18, errBoom, dispatch.Retry},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d := newDispatcher(t, dispatch.Config{MaxAttempts: tc.maxAttempts})
			subscribe(t, d, "a", failWith(tc.err))
			out := d.Dispatch(t.Context(), 0, attempt(tc.retryCount+1))
			wantEqual(t, "outcome", out.Kind, tc.kind)
		})
	}
}

// A handler that rejects every event may itself be broken. Only the first event becomes a dead
// letter, which makes the problem visible.
func TestPermanentIsBelievedOnce(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	answer := dispatch.Undeliverable(errBoom)
	subscribe(t, d, "a", func(context.Context, *event.Event) error { return answer })
	expect := func(want dispatch.Kind, retryCount int) {
		t.Helper()
		if out := d.Dispatch(t.Context(), 0, attempt(retryCount+1)); out.Kind != want {
			t.Fatalf("%+v, want %s", out, want)
		}
	}
	expect(dispatch.Dead, 0)
	expect(dispatch.Dead, 0)
	answer = dispatch.Permanent(errBoom)
	expect(dispatch.Dead, 0)
	expect(dispatch.Retry, 0)
	expect(dispatch.Retry, 1)
	expect(dispatch.Dead, 9) // the last attempt
	answer = nil
	expect(dispatch.Delivered, 0)
	answer = dispatch.Permanent(errBoom)
	expect(dispatch.Dead, 2)
	expect(dispatch.Retry, 0)
}

type refusing struct{ answer error }

func (r *refusing) Handle(context.Context, *event.Event) error        { return r.answer }
func (r *refusing) HandleBatch(context.Context, []*event.Event) error { return r.answer }

func TestPermanentIsBelievedAgainAfterABatch(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	h := &refusing{}
	if err := d.Subscribe(dispatch.AnyType, "a", h); err != nil {
		t.Fatal(err)
	}
	for i, want := range []dispatch.Kind{dispatch.Dead, dispatch.Delivered, dispatch.Dead, dispatch.Retry} {
		h.answer = dispatch.Permanent(errBoom)
		if want == dispatch.Delivered {
			h.answer = nil
		}
		d.DeliverBatch(t.Context(), 0, []*event.Event{attempt(1)}, func(o []dispatch.Outcome) {
			if o[0].Kind != want {
				t.Errorf("call %d: %+v, want %s", i, o[0], want)
			}
		})
	}
}

func TestAudience(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	for _, s := range []struct{ eventType, name string }{
		{"OrderPaid", "mail"}, {dispatch.AnyType, "audit"}, {"OrderSent", "mail"}, {"OrderPaid", "stock"},
	} {
		if err := d.Subscribe(s.eventType, s.name, dispatch.HandlerFunc(succeed)); err != nil {
			t.Fatal(err)
		}
	}
	if names := d.Subscribers(); !slices.Equal(names, []string{"mail", "audit", "stock"}) {
		t.Errorf("subscribers %v", names)
	}
	if types := fmt.Sprint(d.Types()); types != "[[OrderPaid OrderSent] [*] [OrderPaid]]" {
		t.Errorf("types %s", types)
	}
	for eventType, want := range map[string][]int{"OrderPaid": {0, 1, 2}, "OrderSent": {1, 0}, "Other": {1}} {
		if got := d.Audience(eventType); !slices.Equal(got, want) {
			t.Errorf("%s goes to %v, want %v", eventType, got, want)
		}
	}
}

func TestUnclaimed(t *testing.T) {
	t.Parallel()
	d, seen := newObserved(t, dispatch.Config{})
	e := newEvent()
	for range 2 {
		d.Unclaimed(e)
	}
	wantEqual(t, "calls", seen.calls, slices.Repeat([]dispatch.Call{{Event: e, Result: dispatch.ResultNoHandler}}, 2))
	wantEqual(t, "failures", seen.failures, []dispatch.Failure{{Event: e}, {Event: e}})
	wantEqual(t, "lines of no_subscriber for one type", seen.levels(t, "no_subscriber"), "warn")
	wantContains(t, "log", seen.String(), `"event_type":"`+eventType+`"`)
}

func TestConcurrentEventsKeepTheirResultsApart(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{Retry: policyFunc(func(int) (time.Duration, bool) { return 0, true })})
	for _, name := range []string{"a", "b"} {
		subscribe(t, d, name, func(_ context.Context, e *event.Event) error {
			switch e.ID % 4 {
			case 0:
				return nil
			case 1:
				panic(fmt.Sprint(name, e.ID))
			default:
				return fmt.Errorf("%s has event %d", name, e.ID)
			}
		})
	}
	var wg sync.WaitGroup
	for worker := range int64(8) {
		wg.Go(func() {
			subscriber := int(worker % 2)
			name := string("ab"[worker%2])
			for i := range int64(200) {
				e := newEvent()
				e.ID = worker*1000 + i
				want := ""
				switch e.ID % 4 {
				case 0:
				case 1:
					want = fmt.Sprint("panic: ", name, e.ID)
				default:
					want = fmt.Sprintf("%s has event %d", name, e.ID)
				}
				if out := d.Dispatch(t.Context(), subscriber, e); out.Error != want {
					t.Errorf("got %q, want %q", out.Error, want)
				}
			}
		})
	}
	wg.Wait()
}

func TestLog(t *testing.T) {
	t.Parallel()

	run := func(t *testing.T, retryCount int, h dispatch.HandlerFunc) (*logBuffer, *event.Event) {
		t.Helper()
		logs := &logBuffer{}
		d := newDispatcher(t, dispatch.Config{Retry: oneMinute(), Log: logs.logger()})
		subscribe(t, d, "a", h)
		e := attempt(retryCount + 1)
		d.Dispatch(t.Context(), 0, e)
		if strings.Contains(logs.String(), "payload") {
			t.Errorf("the payload is in the log: %s", logs)
		}
		return logs, e
	}
	fields := func(t *testing.T, line map[string]any, want map[string]any) {
		t.Helper()
		for name, value := range want {
			if fmt.Sprint(line[name]) != fmt.Sprint(value) {
				t.Errorf("%s is %v, want %v", name, line[name], value)
			}
		}
	}

	t.Run("a success is silent", func(t *testing.T) {
		t.Parallel()
		logs, _ := run(t, 0, succeed)
		if logs.String() != "" {
			t.Errorf("log = %s, want none", logs)
		}
	})

	t.Run("a failed attempt is one warning with the facts", func(t *testing.T) {
		t.Parallel()
		logs, e := run(t, 2, failWith(errBoom))
		lines := logs.lines(t, "event_failed")
		if len(lines) != 1 || strings.Count(logs.String(), "\n") != 1 {
			t.Fatalf("log = %s, want only one event_failed", logs)
		}
		fields(t, lines[0], map[string]any{
			"level": "warn", "event_id": 42, "public_id": e.PublicID, "event_type": eventType,
			"aggregate": "subscription/" + e.AggregateID.String(), "attempt": 3,
			"subscriber": "a", "error": "boom", "retry_in": "1m0s",
		})
	})

	t.Run("a dead event is one error", func(t *testing.T) {
		t.Parallel()
		logs, _ := run(t, 9, failWith(errBoom))
		lines := logs.lines(t, "event_dead")
		if len(lines) != 1 || strings.Count(logs.String(), "\n") != 1 {
			t.Fatalf("log = %s, want only one event_dead", logs)
		}
		fields(t, lines[0], map[string]any{"level": "error", "attempt": 10, "error": "boom"})
	})

	t.Run("attempts that do not count are one line for each error", func(t *testing.T) {
		t.Parallel()
		logs := &logBuffer{}
		d := newDispatcher(t, dispatch.Config{Log: logs.logger()})
		subscribe(t, d, "a", func(_ context.Context, e *event.Event) error {
			return dispatch.RetryAfter(time.Second, fmt.Errorf("no topic for %s", e.AggregateType))
		})
		for i := range 100 {
			e := newEvent()
			e.AggregateType = []string{"order", "customer"}[i%2]
			d.Dispatch(t.Context(), 0, e)
		}
		var lines []string
		for _, line := range logs.lines(t, "event_failed") {
			lines = append(lines, fmt.Sprint(line["level"], " ", line["error"]))
		}
		if want := []string{"warn no topic for order", "warn no topic for customer"}; !slices.Equal(lines[:min(2, len(lines))], want) || slices.Contains(lines[2:], want[0]) {
			t.Errorf("lines = %q, want no warnings but %q", lines, want)
		}
	})

	t.Run("a panic's stack is logged once", func(t *testing.T) {
		t.Parallel()
		logs, _ := run(t, 0, panicsDeepInside)
		lines := logs.lines(t, "handler_panicked")
		if len(lines) != 1 || len(logs.lines(t, "event_failed")) != 1 || strings.Count(logs.String(), "panicsDeepInside") != 1 {
			t.Fatalf("log = %s, want one handler_panicked with the stack, and one event_failed without it", logs)
		}
		fields(t, lines[0], map[string]any{"level": "error", "event_id": 42, "subscriber": "a", "error": "panic: deep"})
		wantContains(t, "stack", fmt.Sprint(lines[0]["stack"]), "panicsDeepInside")
	})
}

func panicsDeepInside(context.Context, *event.Event) error { panic("deep") }

// A long series of uncounted failures is not logged in full, but every counted attempt is.
func TestReportLogsWhatIsStored(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	d, err := dispatch.New(dispatch.Config{Log: zerolog.New(&log).Level(zerolog.InfoLevel)})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Subscribe(dispatch.AnyType, "hook", failWith(dispatch.PerhapsBlocked(errBoom))); err != nil {
		t.Fatal(err)
	}
	for i := range 40 {
		e := &event.Event{Type: "Paid", Attempt: 1}
		d.Deliver(t.Context(), 0, e, func(stored dispatch.Outcome) {
			stored.Free = i%2 == 0
			d.Report(0, e, stored)
		})
	}
	counted := strings.Count(log.String(), `"counted":true`)
	free := strings.Count(log.String(), `"counted":false`)
	if counted != 20 || free != 5 {
		t.Errorf("%d lines of counted attempts and %d of free ones, want 20 and 5", counted, free)
	}
}
