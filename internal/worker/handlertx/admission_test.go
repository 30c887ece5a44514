package handlertx_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// occupySlot subscribes a handler whose only slot is taken for 50 seconds, by the second event.
func (s *service) occupySlot(database string, wrap func(outbox.Handler) outbox.Handler) (await func()) {
	s.subscribe(wrap(s.handler(database, once(func(context.Context, execFunc, *outbox.Event) error {
		time.Sleep(50 * time.Second)
		return nil
	}))))
	var call sync.WaitGroup
	call.Go(func() { s.dispatcher.Dispatch(s.ctx, 0, s.events[1]) })
	synctest.Wait()
	return call.Wait
}

func unwrapped(h outbox.Handler) outbox.Handler { return h }

func TestWaitForASlot(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	for _, database := range []string{"pool", "connection", "pgx"} {
		l.simulate(database+": calls take turns", 2, func(t *testing.T, s *service) {
			await := s.occupySlot(database, unwrapped)
			defer await()
			expect.Equal(t, "the wait", s.deliver(delivered, ""), 50*time.Second)
		})
	}

	l.simulate("a wrapped handler waits for a tenth of its timeout", 1, func(t *testing.T, s *service) {
		await := s.occupySlot("pool", wrapped)
		defer await()
		expect.Equal(t, "the wait", s.deliver(free, "no connection was free"), 6*time.Second)
	})

	l.simulate("a shutdown ends the wait", 1, func(t *testing.T, s *service) {
		await := s.occupySlot("pool", unwrapped)
		defer await()
		time.AfterFunc(time.Second, s.stop)
		expect.Equal(t, "the wait", s.deliver(untouched, ""), time.Second)
	})

	l.simulate("a worker that stops leaves a free slot to the next worker", 1, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		s.stop()
		for range 50 { // A call notices either the slot or the shutdown first.
			s.deliver(untouched, "")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		s.ctx = ctx
		s.deliver(delivered, "")
	})
}

func TestWaitForAConnection(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	for _, database := range []string{"pool", "pgx"} {
		l.simulate(database+": a full pool uses up none of the handler's time", 1, func(_ *testing.T, s *service) {
			s.subscribe(s.handler(database, succeed))
			s.fill(100 * time.Second)
			s.deliver(delivered, "")
		})
	}

	l.simulate("a server that does not respond gets 30 seconds", 0, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		s.silent.Store(true)
		expect.Equal(t, "the wait", s.deliver(free, "wait for a connection"), 30*time.Second)
	})

	l.simulate("a shutdown ends the wait after a second", 0, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		s.fill(time.Minute)
		time.AfterFunc(time.Second, s.stop)
		expect.Equal(t, "the wait", s.deliver(untouched, ""), 2*time.Second)
	})

	l.simulate("a shutdown also ends the wait of a wrapped handler", 0, func(_ *testing.T, s *service) {
		s.subscribe(wrapped(s.handler("pool", succeed)))
		s.fill(3 * time.Second)
		time.AfterFunc(time.Second, s.stop)
		s.deliver(free, "wait for a connection")
	})

	for wait, want := range map[time.Duration]verdict{5 * time.Second: counted, 6 * time.Second: free} {
		name := fmt.Sprintf("a middleware's timeout of 50s after a wait of %s is %s", wait, want)
		l.simulate(name, 0, func(_ *testing.T, s *service) {
			s.dispatcher.Use(func(next outbox.Handler) outbox.Handler {
				return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
					ctx, cancel := context.WithTimeout(ctx, 50*time.Second)
					defer cancel()
					return next.Handle(ctx, e)
				})
			})
			s.subscribe(s.handler("pool", func(ctx context.Context, _ execFunc, _ *outbox.Event) error {
				<-ctx.Done()
				return ctx.Err()
			}))
			s.fill(wait)
			s.deliver(want, "deadline exceeded")
		})
	}
}
