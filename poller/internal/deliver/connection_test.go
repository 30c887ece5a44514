package deliver

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/poller/internal/queue"
)

// busyPool is a [handlerctx.Pool] that has no connection for a second.
type busyPool struct {
	freeAt          time.Time
	full, servesAll bool
	waits, open     atomic.Int32
}

func (p *busyPool) Reserve(ctx context.Context, waiting func()) (context.Context, func()) {
	if time.Now().Before(p.freeAt) {
		p.waits.Add(1)
		waiting()
		time.Sleep(time.Until(p.freeAt))
	}
	p.open.Add(1)
	return ctx, func() { p.open.Add(-1) }
}

func (p *busyPool) Full() bool      { return p.full }
func (p *busyPool) ServesAll() bool { return p.servesAll }

func (w *worker) use(p *busyPool) *busyPool {
	p.freeAt = time.Now().Add(time.Second)
	w.limits.Concurrency = 8
	w.origin.HandlerContext = handlerctx.WithPools(w.origin.HandlerContext, func(int) handlerctx.Pool { return p })
	return p
}

func TestWaitForAConnection(t *testing.T) {
	t.Parallel()
	scenario(t, "events that arrive meanwhile join the transaction", func(t *testing.T, w *worker) {
		w.shareTransactions()
		pool := w.use(&busyPool{full: true, servesAll: true})
		w.run(w.row(100), w.row(200))
		w.run(w.row(300))
		sleep(time.Second)
		w.expectCalls("[100 200 300]", "the free slots have no connection")
		expect.Equal(t, "open reservations", pool.open.Load(), 0)
	})
	scenario(t, "free slots that can get a connection keep their share", func(t *testing.T, w *worker) {
		w.shareTransactions()
		w.use(&busyPool{servesAll: true})
		w.run(w.row(100), w.row(200), w.row(300))
		sleep(time.Second)
		expect.Equal(t, "calls", len(w.calls), 3, "batching must not lower the concurrency")
	})
	scenario(t, "only one call of a subscriber waits, so that a pause holds the others", func(t *testing.T, w *worker) {
		pool := w.use(&busyPool{servesAll: true})
		w.run(w.row(100), w.row(200), w.row(300))
		expect.Equal(t, "waiting calls", pool.waits.Load(), 1)
		w.lanes.Pause(true)
		sleep(time.Second)
		w.expectCalls("100", "the others had not started")
		w.lanes.Pause(false)
		w.run()
		expect.Equal(t, "calls", len(w.calls), 3)
	})
	scenario(t, "a handler that needs no connection does not wait", func(_ *testing.T, w *worker) {
		w.shareTransactions()
		w.use(&busyPool{full: true})
		w.run(w.row(100), w.row(200, func(r *queue.Row) { r.EventType = "Sent" }))
		w.expectCalls("200", "only the first event needs the pool")
		sleep(time.Second)
		w.expectCalls("200 100", "the pool is free")
	})
}
