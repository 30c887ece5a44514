package handlertx

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// connectTimeout limits one wait for a connection. After a timeout, the wait restarts if the
	// pool is exhausted. Otherwise the database is not responding, and the call fails.
	connectTimeout = 30 * time.Second
	// interruptTimeout ends a wait that a shutdown cannot interrupt, as in a wrapped handler.
	interruptTimeout = 100 * time.Millisecond
	// waitDivisor makes a tenth of a call's remaining time the limit for waits that use it up.
	waitDivisor = 10
)

var errNoConnection = errors.New("no connection was free in the handlers' share of the pool")

// admission keeps transactional handlers from exhausting a pool that the service also needs. It
// implements [dispatch.Admission] for one handler: a call takes a slot before its middleware runs.
type admission struct {
	subscriber  string // without the group
	stored      string // identifies the subscriber among those of all workers in the process
	handler     *handler
	servicePool *pgxpool.Pool // the worker's Config.Pool, or nil
}

// pool returns the pool that the handler's connections count against, or nil if none is known. The
// result is not cached, because the service can call SetMaxOpenConns on a *sql.DB at any time.
func (a *admission) pool() boundedPool { return a.handler.db.pool(a.servicePool) }

// slot is a call's permission to use a connection.
type slot struct {
	pool boundedPool // nil if none is known
	// interrupt ends the call as a shutdown does. It does nothing if the call was not admitted.
	interrupt context.CancelFunc
}

// slotKey is the context key of the slot that an admission has granted to a call of handler.
type slotKey struct{ handler *handler }

// Admit implements [dispatch.Admission].
func (a *admission) Admit(ctx context.Context) (context.Context, func(), error) {
	pool := a.pool()
	release, err := claimSlot(ctx, pool, a.stored)
	if err != nil {
		return nil, nil, err
	}
	ctx, interrupt := context.WithCancel(ctx)
	end := func() {
		interrupt()
		release()
	}
	return context.WithValue(ctx, slotKey{a.handler}, slot{pool, interrupt}), end, nil
}

// slotOf returns the slot of a call. A call has none yet if the service wraps h in a handler of its
// own, which Subscribe cannot recognise. Its timeout is already running then, so the wait is short.
func slotOf(ctx context.Context, h *handler) (s slot, release func(), err error) {
	s, admitted := ctx.Value(slotKey{h}).(slot)
	if admitted {
		return s, func() {}, nil
	}
	if h.shares {
		warnOfWrapper(ctx)
	}
	waitCtx, cancel := handlerctx.UntilShutdown(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		waitCtx, cancel = context.WithTimeout(waitCtx, time.Until(deadline)/waitDivisor)
		defer cancel()
	}
	s = slot{pool: h.db.pool(nil), interrupt: func() {}}
	release, err = takeSlot(waitCtx, s.pool, subscriberOf(ctx), nil)
	return s, release, err
}

// takeSlot waits for a slot, as [poolShare.Take] does. It fails only if ctx is done.
func takeSlot(ctx context.Context, pool boundedPool, subscriber string, waiting func()) (release func(), err error) {
	if pool == nil {
		return func() {}, nil
	}
	share := pool.share()
	share.Join(subscriber, pool.size())
	granted := share.Take(subscriber, ctx.Done(), waiting)
	if granted && ctx.Err() == nil {
		return func() { share.Release(subscriber) }, nil
	}
	if granted {
		share.Release(subscriber)
	}
	return nil, errNoConnection
}

// wait calls connect with the values of ctx, which the pool's hooks need, for as long as the pool
// is exhausted. It suspends the timeout of an admitted call. Other deadlines, such as that of a
// middleware, keep running: delayed reports that a full pool has taken much of their time.
func (s slot) wait(ctx context.Context, connect func(context.Context) error) (delayed bool, err error) {
	resume := timeout.Suspend(ctx)
	defer resume()
	waiting, endWait := context.WithCancel(ctx)
	defer endWait()
	unregister := handlerctx.AfterShutdown(ctx, func() {
		// The middleware has already run, so let the call finish unless the pool is full.
		if pause.For(waiting, pgsession.FullAfter) == nil {
			s.interrupt()
		}
		_ = pause.For(waiting, interruptTimeout) // The interrupt normally ends the wait.
		endWait()
	})
	defer unregister()

	began := time.Now()
	wasExhausted := s.exhausted()
	for again := true; again; {
		connectCtx, cancel := context.WithTimeout(waiting, connectTimeout)
		err = connect(connectCtx)
		again = err != nil && connectCtx.Err() != nil && waiting.Err() == nil && s.exhausted()
		cancel()
	}
	deadline, limited := ctx.Deadline()
	return limited && wasExhausted && time.Since(began) > deadline.Sub(began)/waitDivisor, err
}

func (s slot) exhausted() bool { return s.pool != nil && s.pool.exhausted() }
