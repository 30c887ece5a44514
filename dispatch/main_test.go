package dispatch_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const eventType = "PaymentSucceeded"

func newEvent() *event.Event {
	return &event.Event{
		ID: 42, PublicID: uuid.New(), AggregateType: "subscription", AggregateID: uuid.New(),
		Type: eventType, Version: 1, Data: json.RawMessage(`{"secret":"payload"}`), Attempt: 1,
	}
}

// attempt returns an event on its nth attempt.
func attempt(n int) *event.Event {
	e := newEvent()
	e.Attempt = n
	return e
}

func newDispatcher(t testing.TB, cfg dispatch.Config) *dispatch.Dispatcher {
	t.Helper()
	d, err := dispatch.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func subscribe(t testing.TB, d *dispatch.Dispatcher, name string, h dispatch.HandlerFunc, opts ...dispatch.SubscribeOption) {
	t.Helper()
	if err := d.Subscribe(eventType, name, h, opts...); err != nil {
		t.Fatal(err)
	}
}

func succeed(context.Context, *event.Event) error { return nil }

func failWith(err error) dispatch.HandlerFunc {
	return func(context.Context, *event.Event) error { return err }
}

// oneMinute is a policy whose delay is easy to recognise.
func oneMinute() dispatch.RetryPolicy {
	return policyFunc(func(int) (time.Duration, bool) { return time.Minute, true })
}

type policyFunc func(attempt int) (time.Duration, bool)

func (f policyFunc) Delay(attempt int) (time.Duration, bool) { return f(attempt) }

// logBuffer collects log lines. It is safe for concurrent use.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) logger() zerolog.Logger { return zerolog.New(b) }

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// lines returns the lines whose event name is msg. Advice after the name is ignored.
func (b *logBuffer) lines(t testing.TB, msg string) []map[string]any {
	t.Helper()
	var found []map[string]any
	dec := json.NewDecoder(bytes.NewReader([]byte(b.String())))
	for dec.More() {
		var line map[string]any
		if err := dec.Decode(&line); err != nil {
			t.Fatalf("log is not JSON: %v", err)
		}
		if name, _, _ := strings.Cut(fmt.Sprint(line["message"]), ":"); name == msg {
			found = append(found, line)
		}
	}
	return found
}

// levels returns the level of each line of one log event, as in "warn debug".
func (b *logBuffer) levels(t testing.TB, name string) string {
	t.Helper()
	var levels []string
	for _, line := range b.lines(t, name) {
		levels = append(levels, fmt.Sprint(line["level"]))
	}
	return strings.Join(levels, " ")
}

// observer records what a dispatcher reports.
type observer struct {
	logBuffer
	calls    []dispatch.Call
	failures []dispatch.Failure
}

// newObserved returns a dispatcher that reports to an observer.
func newObserved(t testing.TB, cfg dispatch.Config) (*dispatch.Dispatcher, *observer) {
	t.Helper()
	o := new(observer)
	cfg.Log = o.logger()
	cfg.Called = func(c dispatch.Call) { o.calls = append(o.calls, c) }
	cfg.Failed = func(f dispatch.Failure) { o.failures = append(o.failures, f) }
	return newDispatcher(t, cfg), o
}

// newEvents returns n events of different aggregates, with ids from 1.
func newEvents(n int) []*event.Event {
	events := make([]*event.Event, n)
	for i := range events {
		events[i] = newEvent()
		events[i].ID = int64(i + 1)
	}
	return events
}

// kindsOf returns the kinds of outcomes, as in "delivered retry".
func kindsOf(outcomes []dispatch.Outcome) string {
	var kinds []string
	for _, o := range outcomes {
		kinds = append(kinds, o.Kind.String())
	}
	return strings.Join(kinds, " ")
}

// inFakeTime runs a parallel subtest with the clock of package synctest.
func inFakeTime(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, test)
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("error = %v, want none", err)
	}
}

func wantEqual[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s = %s, want %s", what, show(got), show(want))
	}
}

// show formats a value for a failure message. It quotes a string, which may be empty.
func show[T any](value T) string {
	text := fmt.Sprintf("%+v", value)
	if reflect.TypeFor[T]().Kind() == reflect.String {
		return `"` + text + `"`
	}
	return text
}

func wantContains(t testing.TB, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("%s = %q, want it to contain %q", what, got, want)
	}
}
