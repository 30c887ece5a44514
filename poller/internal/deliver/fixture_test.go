package deliver

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

// worker connects a runner to one subscriber's queue, and records what the runner does. An event's
// aggregate is its id divided by 100. With the default of one slot, calls come in a fixed order.
type worker struct {
	t *testing.T
	// A test may change these fields before the first call of run.
	cfg    Config
	limits queue.Limits
	handle func(id int64) dispatch.Outcome

	runner *Runner
	lanes  *queue.Lanes
	origin *queue.Origin
	wakes  atomic.Int32

	mu       sync.Mutex
	calls    []string // an id for a single event, and a list of ids for a batch or transaction
	outcomes map[int64]*dispatch.Outcome
	reported []int64
	log      []logLine
}

type logLine struct {
	Message, Problem string
	EventID          int64 `json:"event_id"`
	Members          []string
}

var delivered = dispatch.Outcome{Kind: dispatch.Delivered}

// scenario runs test with a new worker in simulated time, as a parallel subtest.
func scenario(t *testing.T, name string, test func(*testing.T, *worker)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) { test(t, newWorker(t)) })
	})
}

func newWorker(t *testing.T) *worker {
	w := &worker{
		t:        t,
		limits:   queue.Limits{Concurrency: 1, LaneCap: 1000, BlockOnFailure: true, Now: time.Now},
		handle:   func(int64) dispatch.Outcome { return delivered },
		origin:   &queue.Origin{HandlerContext: t.Context()},
		outcomes: map[int64]*dispatch.Outcome{},
	}
	w.cfg = Config{
		Deliver: func(_ context.Context, _ int, e *event.Event, done func(dispatch.Outcome)) {
			w.locked(func() { w.calls = append(w.calls, fmt.Sprint(e.ID)) })
			done(w.handle(e.ID))
		},
		Report: func(_ int, e *event.Event, _ dispatch.Outcome) {
			w.locked(func() { w.reported = append(w.reported, e.ID) })
		},
		Owns:     func() bool { return true },
		WakeLoop: func() { w.wakes.Add(1) },
		Log:      zerolog.New(w),
	}
	return w
}

func (w *worker) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// Write records a line of the log, whose message it cuts down to the name.
func (w *worker) Write(text []byte) (int, error) {
	if bytes.Contains(text, []byte("secret")) {
		w.t.Errorf("log line = %s, want no value from a payload", text)
	}
	var line logLine
	err := json.Unmarshal(text, &line)
	line.Message, _, _ = strings.Cut(line.Message, ":")
	w.locked(func() { w.log = append(w.log, line) })
	return len(text), err
}

func (w *worker) recordCall(events []*event.Event) {
	var ids []int64
	for _, e := range events {
		ids = append(ids, e.ID)
	}
	w.locked(func() { w.calls = append(w.calls, fmt.Sprint(ids)) })
}

// row returns a new event of the type Paid.
func (w *worker) row(id int64, changes ...func(*queue.Row)) *queue.Row {
	r := &queue.Row{
		ID: id, Aggregate: queue.Aggregate{Type: "order", ID: uuid.UUID{byte(id / 100)}}, EventType: "Paid",
		Payload: []byte(`{"version": 1, "data": "secret"}`), OccurredAt: pgtype.Timestamptz{Valid: true}, Origin: w.origin,
	}
	for _, change := range changes {
		change(r)
	}
	return r
}

func retry(r *queue.Row)       { r.State = queue.Due }
func owed(r *queue.Row)        { r.Owed = true }
func unwanted(r *queue.Row)    { r.Unwanted = true }
func undecodable(r *queue.Row) { r.Payload = []byte("\xff") }

func ofType(name string) func(*queue.Row) { return func(r *queue.Row) { r.EventType = name } }
func withPayload(text string) func(*queue.Row) {
	return func(r *queue.Row) { r.Payload = []byte(text) }
}

// run queues the rows, starts the runner once, and waits until all of its goroutines are blocked.
func (w *worker) run(rows ...*queue.Row) {
	if w.runner == nil {
		w.lanes = queue.New(w.limits, func(o queue.Outcome) { w.locked(func() { w.outcomes[o.Row.ID] = o.Result }) })
		queues := &queue.Set{}
		queues.Add(w.lanes)
		w.cfg.Queues = func() *queue.Set { return queues }
		w.runner = New(w.cfg)
		w.t.Cleanup(w.runner.Stop)
	}
	for _, r := range rows { // Unlike a fetch, a reload also queues retries.
		w.lanes.ApplyReload(queue.Reload{Key: r.Aggregate}, []*queue.Row{r}, 2, false)
	}
	w.runner.Start()
	synctest.Wait()
}

// sleep lets simulated time pass.
func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// failOn makes the handler return a failure of the given kind for some events.
func (w *worker) failOn(kind dispatch.Kind, ids ...int64) {
	w.handle = func(id int64) dispatch.Outcome {
		if slices.Contains(ids, id) {
			return dispatch.Outcome{Kind: kind}
		}
		return delivered
	}
}

// slowOn makes the handler take a minute for one event.
func (w *worker) slowOn(slow int64) {
	w.handle = func(id int64) dispatch.Outcome {
		if id == slow {
			time.Sleep(time.Minute)
		}
		return delivered
	}
}

func (w *worker) expectCalls(want, why string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	expect.Equal(w.t, "calls", strings.Join(w.calls, " "), want, why)
}

// expectOutcomes checks which events have reached the settler with an outcome of the given kind.
func (w *worker) expectOutcomes(kind dispatch.Kind, want ...int64) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(w.outcomes)), func(id int64) bool { return w.outcomes[id].Kind != kind })
	if !slices.Equal(got, want) {
		w.t.Fatalf("events with the outcome %q = %v, want %v", kind, got, want)
	}
}

func (w *worker) expectLog(want ...logLine) {
	w.t.Helper()
	if !reflect.DeepEqual(w.log, want) {
		w.t.Errorf("log = %+v, want %+v", w.log, want)
	}
}

// expectWake checks whether the fetch loop was woken since the previous check.
func (w *worker) expectWake(want bool, why string) {
	w.t.Helper()
	wakes := w.wakes.Swap(0)
	expect.Equal(w.t, "loop was woken", wakes > 0, want, why)
}
