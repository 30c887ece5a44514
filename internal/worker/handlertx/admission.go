package handlertx

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/stopping"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// connectTimeout limits one wait for a connection. After a timeout, the wait restarts if the
	// pool is exhausted. Otherwise the database is not responding, and the call fails.
	connectTimeout = 30 * time.Second
	// lateWaitDivisor limits each wait of a call without admission to a tenth of its remaining time.
	lateWaitDivisor = 10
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
	// interrupt ends the call as a shutdown does. It is nil if the call was not admitted.
	interrupt context.CancelFunc
}

// slotKey is the context key of the slot that an admission has granted to a call of handler.
type slotKey struct{ handler *handler }

// Admit implements [dispatch.Admission].
func (a *admission) Admit(ctx context.Context) (context.Context, func(), error) {
	waitCtx, cancel := stopping.Context(ctx)
	defer cancel()
	pool := a.pool()
	release, err := takeSlot(waitCtx, pool, a.stored)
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
// own, which Subscribe cannot recognise.
func slotOf(ctx context.Context, h *handler) (s slot, release func(), err error) {
	s, admitted := ctx.Value(slotKey{h}).(slot)
	if admitted {
		return s, func() {}, nil
	}
	s.pool = h.db.pool(nil)
	err = waitBriefly(ctx, func(ctx context.Context) (err error) {
		release, err = takeSlot(ctx, s.pool, subscriberOf(ctx))
		return err
	})
	return s, release, err
}

// takeSlot waits for a slot, by the rules of [poolShare]. It fails only if ctx is done.
func takeSlot(ctx context.Context, pool boundedPool, subscriber string) (release func(), err error) {
	if pool == nil {
		return func() {}, nil
	}
	share := pool.share()
	share.Join(subscriber, pool.size())
	granted := share.Take(subscriber, ctx.Done())
	if granted && ctx.Err() == nil {
		return func() { share.Release(subscriber) }, nil
	}
	if granted {
		share.Release(subscriber)
	}
	return nil, errNoConnection
}

// wait calls connect with the values of ctx, which the pool's hooks need. An admitted call waits
// for as long as the pool is exhausted, without using up its time.
func (s slot) wait(ctx context.Context, connect func(context.Context) error) error {
	if s.interrupt == nil {
		return waitBriefly(ctx, connect)
	}
	resume := timeout.Suspend(ctx)
	defer resume()
	waiting, endWait := context.WithCancel(ctx)
	defer endWait()
	go func() {
		select {
		case <-waiting.Done():
		case <-stopping.From(ctx):
			// The middleware has already run, so let the call finish unless the pool is full.
			if pause.For(waiting, pgsession.FullAfter) == nil {
				s.interrupt()
				endWait()
			}
		}
	}()

	for {
		connectCtx, cancel := context.WithTimeout(waiting, connectTimeout)
		err := connect(connectCtx)
		timedOut := connectCtx.Err() != nil && waiting.Err() == nil
		cancel()
		if err == nil || !timedOut || s.pool == nil || !s.pool.exhausted() {
			return err
		}
	}
}

// waitBriefly calls wait for a call whose timeout keeps running.
func waitBriefly(ctx context.Context, wait func(context.Context) error) error {
	waitCtx, cancel := stopping.Context(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		waitCtx, cancel = context.WithTimeout(waitCtx, time.Until(deadline)/lateWaitDivisor)
		defer cancel()
	}
	err := wait(waitCtx)
	if err != nil && waitCtx.Err() != nil {
		return errNoConnection
	}
	return err
}
