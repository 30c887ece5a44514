//go:build unix

package chaos_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
)

// scene is a database with one group, whose workers run in the test's process.
type scene struct {
	*testing.T
	db    *pgtest.DB
	group string
}

// inGroups runs a test in the unnamed group and in a named one.
func inGroups(t *testing.T, test func(scene)) {
	t.Parallel()
	for _, group := range []string{"", "named"} {
		t.Run(cmp.Or(group, "unnamed"), func(t *testing.T) {
			t.Parallel()
			test(scene{t, pgtest.Database(t), group})
		})
	}
}

func (s scene) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// step is the data of an event: the Nth of its aggregate.
type step struct{ Aggregate, N int }

// publish publishes the steps first to last in each aggregate from 0 to aggregates-1.
func (s scene) publish(eventType string, aggregates, first, last int) {
	s.Helper()
	s.db.Exec(s, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', md5(a::text)::uuid, $1, jsonb_build_object('version', 1, 'data', jsonb_build_object('Aggregate', a, 'N', n))
		FROM generate_series($3::int, $4) n, generate_series(0, $2 - 1) a ORDER BY n, a`, eventType, aggregates, first, last)
}

// subscriber remembers the steps that it has accepted, across workers.
type subscriber struct {
	name  string
	types string // one letter for each event type, or "*"

	mu     sync.Mutex
	answer func(context.Context, *outbox.Event) error // nil accepts every event
	calls  int                                        // the number of calls since answer was set
	got    map[int][]int                              // by aggregate

	options []outbox.SubscribeOption
}

func subscribe(name, types string) *subscriber {
	return &subscriber{name: name, types: types, got: make(map[int][]int)}
}

func (u *subscriber) handle(ctx context.Context, e *outbox.Event, data step) error {
	u.mu.Lock()
	answer := u.answer
	u.calls++
	u.mu.Unlock()
	if answer != nil {
		if err := answer(ctx, e); err != nil {
			return err
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.got[data.Aggregate] = append(u.got[data.Aggregate], data.N)
	return nil
}

func (u *subscriber) answers(answer func(context.Context, *outbox.Event) error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.answer = answer
	u.calls = 0
}

func (u *subscriber) fails(err error) {
	u.answers(func(context.Context, *outbox.Event) error { return err })
}

// stall blocks the subscriber's calls until release is called.
func (s scene) stall(u *subscriber) (release func()) {
	stalled, release := context.WithCancel(s.Context())
	u.answers(func(ctx context.Context, _ *outbox.Event) error {
		select {
		case <-stalled.Done():
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	return release
}

type worker struct {
	*outbox.Worker
	interrupt func() // begins a clean stop, and returns once no handler can start
	stop      func() // begins a clean stop, and waits until Run returns
}

// start runs a worker. By default, a failed event is tried again only if an operator asks.
func (s scene) start(cfg outbox.Config, subscribers ...*subscriber) worker {
	s.Helper()
	if cfg.Pool == nil {
		cfg.DatabaseURL = s.db.URL
	}
	if cfg.Retry == nil {
		cfg.Retry = outbox.Ladder(time.Hour)
	}
	cfg.Group = s.group
	cfg.HandlerTimeout = time.Hour
	stopping := make(chan struct{})
	cfg.Log = zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
		if message == "shutdown_begun" {
			close(stopping)
		}
	}))
	w, err := outbox.NewWorker(cfg)
	s.must(err)
	for _, u := range subscribers {
		for _, t := range u.types {
			s.must(w.Subscribe(string(t), u.name, outbox.Typed(u.handle), u.options...))
		}
	}
	ctx, interrupt := context.WithCancel(s.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := w.Run(ctx); err != nil {
			s.Errorf("Run returned %v, want no error", err)
		}
	}()
	stop := func() { interrupt(); <-ended }
	s.Cleanup(stop)
	select {
	case <-w.Ready():
	case <-ended:
		s.FailNow()
	}
	return worker{w, func() { interrupt(); <-stopping }, stop}
}

func (s scene) await(what string, done func() bool) {
	s.Helper()
	pgtest.Eventually(s, func() error {
		if !done() {
			return errors.New("still waiting for " + what)
		}
		return nil
	})
}

func (s scene) awaitShares(workers ...worker) {
	s.Helper()
	for _, w := range workers {
		pgtest.Eventually(s, func() error {
			want := 64 / len(workers)
			if got := w.Health().Partitions; got != want {
				return fmt.Errorf("a worker has %d partitions, want %d: replicas take equal shares", got, want)
			}
			return nil
		})
	}
}

func (s scene) awaitCalls(u *subscriber, n int) {
	s.Helper()
	pgtest.Eventually(s, func() error {
		u.mu.Lock()
		defer u.mu.Unlock()
		if u.calls < n {
			return fmt.Errorf("%s got %d calls, want at least %d", u.name, u.calls, n)
		}
		return nil
	})
}

// awaitStatus returns the first status that passes a test.
func (s scene) awaitStatus(what string, passes func(*status.Overview) bool) (o *status.Overview) {
	s.Helper()
	pgtest.Eventually(s, func() error {
		var err error
		o, err = status.Look(s.Context(), s.db.Pool)
		s.must(err)
		if !passes(o) {
			return fmt.Errorf("status = %q with the problems %+v, want a status with %s", o.Summary, o.Problems, what)
		}
		return nil
	})
	return o
}

// expect waits until u has accepted exactly the steps in want, in each aggregate from 0 to
// aggregates-1.
func (s scene) expect(u *subscriber, aggregates int, want ...int) {
	s.Helper()
	for a := range aggregates {
		s.expectIn(u, a, want...)
	}
}

func (s scene) expectIn(u *subscriber, aggregate int, want ...int) {
	s.Helper()
	pgtest.Eventually(s, func() error {
		u.mu.Lock()
		defer u.mu.Unlock()
		got := u.got[aggregate]
		if len(got) > len(want) || !slices.Equal(got, want[:len(got)]) {
			s.Fatalf("%s got %v in aggregate %d, want %v: an event is skipped, surplus or out of order",
				u.name, got, aggregate, want)
		}
		if len(got) < len(want) {
			return fmt.Errorf("%s got %d events in aggregate %d, want %d: the rest is lost or held up",
				u.name, len(got), aggregate, len(want))
		}
		return nil
	})
}

func upTo(last int) (steps []int) {
	for n := range last {
		steps = append(steps, n+1)
	}
	return steps
}

func (s scene) stored(u *subscriber) string { return groups.Stored(s.group, u.name) }

// startPaused runs a worker whose first subscriber is paused. A running worker would learn of the
// pause a moment later.
func (s scene) startPaused(subscribers ...*subscriber) worker {
	s.Helper()
	first := s.start(outbox.Config{}, subscribers...)
	s.awaitShares(first)
	first.stop()
	_, err := actions.Pause(s.Context(), s.db.Pool, s.stored(subscribers[0]), actions.Order{})
	s.must(err)
	return s.start(outbox.Config{}, subscribers...)
}

func (s scene) resume(u *subscriber) {
	s.Helper()
	s.must(actions.Resume(s.Context(), s.db.Pool, s.stored(u), actions.Order{}))
}

// mend lets a subscriber accept again, and retries all failed events.
func (s scene) mend(u *subscriber) {
	s.Helper()
	u.answers(nil)
	parts, err := inspect.Find(s.Context(), s.db.Pool, inspect.Filter{State: admin.Retrying})
	s.must(err)
	_, err = actions.Retry(s.Context(), s.db.Pool, parts, actions.Order{})
	s.must(err)
}
