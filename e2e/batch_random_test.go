package e2e_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var batchSeeds = flag.Uint64("batch-seeds", 4, "the number of seeds of TestRandomBatches")

// TestRandomBatches lets handlers and middleware sort, filter, copy, split, abandon and fail
// batches at random. Each event has one attempt. After one Drain, each must have met exactly its
// own fate.
func TestRandomBatches(t *testing.T) {
	t.Parallel()
	const (
		events      = 60
		subscribers = 25
	)
	for seed := range *batchSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			_, err := db.Pool.Exec(t.Context(), insertMany, events, []int{1, 5, 20, events}[seed%4])
			expect.NoError(t, err)
			w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "shop", MaxAttempts: 1, Log: zerolog.Nop()})
			expect.NoError(t, err)

			stacks := map[string]*randomStack{}
			for n := range uint64(subscribers) {
				s := newRandomStack(rand.New(rand.NewPCG(seed, n)), events)
				stacks[fmt.Sprint(n)] = s
				expect.NoError(t, w.Subscribe("Happened", fmt.Sprint(n), batches(s.handle)))
			}
			for layer := stackLayers - 1; layer > 0; layer-- {
				w.Use(func(next outbox.Handler) outbox.Handler {
					return randomMiddleware{next, stacks[outbox.SubscriberOf(next)], layer}
				})
			}
			_, err = w.Drain(t.Context())
			expect.NoError(t, err)

			for name, s := range stacks {
				var failures map[int64]string
				expect.NoError(t, db.Pool.QueryRow(t.Context(),
					"SELECT json_object_agg(id, last_error) FROM events.outbox_failures WHERE subscriber = $1", "shop/"+name).Scan(&failures))
				for id, f := range s.fates {
					what := fmt.Sprintf("event %d of subscriber %s", id, name)
					want := ""
					if f.rejection != nil {
						want = f.rejection.Error()
					}
					expect.Equal(t, "the error of "+what, failures[id], want)
					expect.Equal(t, what+" has arrived", s.arrived[id], !f.filtered && f.rejection == nil)
				}
			}
		})
	}
}

// stackLayers counts the handler, which is layer 0, and its middleware.
const stackLayers = 3

// fate says which layer filters or rejects an event, if any does.
type fate struct {
	layer     int
	filtered  bool
	rejection error
}

// randomStack is the handler and the middleware of one subscriber.
type randomStack struct {
	fates map[int64]fate

	mu      sync.Mutex
	random  *rand.Rand
	arrived map[int64]bool
}

func newRandomStack(random *rand.Rand, events int64) *randomStack {
	s := &randomStack{random: random, fates: map[int64]fate{}, arrived: map[int64]bool{}}
	for id := int64(1); id <= events; id++ {
		f := fate{layer: random.IntN(stackLayers)}
		switch random.IntN(20) {
		case 0, 1, 2:
			f.filtered = true
		case 3:
			f.rejection = fmt.Errorf("event %d is rejected", id)
		case 4:
			f.rejection = outbox.Undeliverable(fmt.Errorf("event %d is invalid", id))
		}
		s.fates[id] = f
	}
	return s
}

func (s *randomStack) draw(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

// sift sorts and filters events in place. It returns the events that the layer passes on, and the
// failures. Like a sink, it stops an aggregate at its first failure.
func (s *randomStack) sift(layer int, events []*outbox.Event) (passed []*outbox.Event, err error) {
	if len(events) > 1 {
		switch s.draw(40) {
		case 0:
			panic("the batch is too large")
		case 1:
			return nil, errors.New("the batch is rejected")
		case 2:
			return nil, outbox.Undeliverable(errors.New("the batch is invalid"))
		}
	}
	switch s.draw(4) {
	case 0:
		slices.SortStableFunc(events, func(a, b *outbox.Event) int { return slices.Compare(a.AggregateID[:], b.AggregateID[:]) })
	case 1:
		slices.Reverse(events[s.draw(len(events)):])
	}
	kept := slices.DeleteFunc(slices.Clone(events), func(e *outbox.Event) bool { return s.fates[e.ID] == fate{layer: layer, filtered: true} })
	if s.draw(2) == 0 { // slices.DeleteFunc clears the end of a slice, but a loop does not.
		clear(events)
	}
	events = append(events[:0], kept...)

	var failed outbox.BatchError
	stopped := map[uuid.UUID]bool{}
	listsSuccesses := layer == 0 && s.draw(4) > 0
	stopsEarly := s.draw(4) == 0
	for i, e := range events {
		if stopsEarly && (len(stopped) > 0 || listsSuccesses && i > 0 && s.draw(4) == 0) {
			break
		}
		switch f := s.fates[e.ID]; {
		case stopped[e.AggregateID]:
		case f.layer == layer && f.rejection != nil:
			failed.Fail(i, f.rejection)
			stopped[e.AggregateID] = true
		case s.draw(2) == 0:
			passed = append(passed, new(*e))
		default:
			passed = append(passed, e)
		}
		if listsSuccesses && !stopped[e.AggregateID] {
			failed.Fail(i, nil)
		}
	}
	return passed, failed.Err()
}

func (s *randomStack) handle(_ context.Context, events []*outbox.Event) error {
	passed, err := s.sift(0, events)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range passed {
		s.arrived[e.ID] = true
	}
	return err
}

type randomMiddleware struct {
	next  outbox.Handler
	stack *randomStack
	layer int
}

func (m randomMiddleware) Handle(ctx context.Context, e *outbox.Event) error {
	passed, err := m.stack.sift(m.layer, []*outbox.Event{e})
	if len(passed) == 0 {
		return err
	}
	return m.next.Handle(ctx, passed[0])
}

func (m randomMiddleware) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error {
		passed, err := m.stack.sift(m.layer, events)
		if err == nil && m.stack.draw(2) == 0 {
			return next(ctx, passed)
		}
		half := m.stack.draw(len(passed) + 1)
		err = errors.Join(err, next(ctx, passed[:half]))
		if err != nil && m.stack.draw(2) == 0 {
			return err
		}
		return errors.Join(err, next(ctx, passed[half:]))
	}
}
