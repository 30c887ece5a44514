package handlertx_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

// firstPool returns the pool of the first subscriber, as a worker gets it.
func (s *service) firstPool() handlerctx.Pool {
	s.SharePools(s.dispatcher, 1)
	return handlerctx.PoolOf(s.ctx, 0)
}

func TestReservation(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	noWait := func() { t.Error("the reservation has waited for a free slot") }

	l.simulate("a call uses the reserved slot, and releases it once", 1, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		pool := s.firstPool()
		ctx, cancel := pool.Reserve(s.ctx, noWait)
		expect.Equal(t, "the pool is full", pool.Full(), true)
		expect.Equal(t, "the call", verdictOf(s.dispatcher.Dispatch(ctx, 0, s.events[0])), delivered)
		_, cancelNext := pool.Reserve(s.ctx, noWait)
		cancel()
		expect.Equal(t, "the pool is full", pool.Full(), true, "the slot belongs to the next reservation")
		cancelNext()
		expect.Equal(t, "the pool is full", pool.Full(), false, "no call has used that one")
	})

	l.simulate("it reports its wait", 1, func(t *testing.T, s *service) {
		await := s.occupySlot("pool", unwrapped)
		defer await()
		began := time.Now()
		reported := time.Hour
		_, cancel := s.firstPool().Reserve(s.ctx, func() { reported = time.Since(began) })
		cancel()
		expect.Equal(t, "the time of the report", reported, 0)
		expect.Equal(t, "the wait", time.Since(began), 50*time.Second)
	})

	l.simulate("a shutdown ends the wait, and the event stays untouched", 1, func(t *testing.T, s *service) {
		await := s.occupySlot("pool", unwrapped)
		defer await()
		ctx, cancel := s.firstPool().Reserve(s.ctx, s.stop)
		defer cancel()
		expect.Equal(t, "the call", verdictOf(s.dispatcher.Dispatch(ctx, 0, s.events[0])), untouched)
	})

	l.simulate("it is released if the handler's pool has changed", 1, func(t *testing.T, s *service) {
		s.ServicePool = s.newPool()
		s.subscribe(s.handler("pgx", succeed))
		pool := s.firstPool()
		ctx, _ := pool.Reserve(s.ctx, noWait)
		s.db.SetMaxOpenConns(0)
		expect.Equal(t, "the call", verdictOf(s.dispatcher.Dispatch(ctx, 0, s.events[0])), delivered)
		expect.Equal(t, "the pool is full", pool.Full(), false)
	})

	for handlers, want := range map[string]string{
		"first first": "for all", "first plain": "for some", "first second": "none", "plain": "none", "": "none",
	} {
		l.simulate("the pool of the handlers "+handlers+" is "+want, 0, func(t *testing.T, s *service) {
			kinds := map[string]outbox.Handler{
				"first":  s.handler("pool", succeed),
				"second": s.handler("pool", succeed),
				"plain":  outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }),
			}
			for i, kind := range strings.Fields(handlers) {
				s.subscribeTo(fmt.Sprint("Type", i), "ledger", kinds[kind])
			}
			got := "none"
			if pool := s.firstPool(); pool != nil {
				got = map[bool]string{true: "for all", false: "for some"}[pool.ServesAll()]
			}
			expect.Equal(t, "pool", got, want)
		})
	}
}
