package outbox

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/stopping"
	"github.com/outbox/outbox/poller"
)

// reserveTimeout limits one wait for a connection. After a timeout, the wait restarts if the pool
// is exhausted. Otherwise the database is not responding, and the handler call reports the error.
const reserveTimeout = 30 * time.Second

var errNoConnection = errors.New("no connection was free in the handlers' share of the pool")

// connectionUser is a built-in handler that holds a database connection during each call: the
// result of [TypedTx] or [TypedSQLTx].
type connectionUser interface{ database() txDatabase }

// admission keeps transactional handlers from exhausting a pool that the service and the worker
// also need. It implements [dispatch.Admission] for one [connectionUser].
//
// Before its timeout starts, a call waits for a slot, by the rules of package poolshare, and then
// for the connection itself.
type admission struct {
	subscriber  string
	group       string
	handler     connectionUser
	servicePool *pgxpool.Pool // [Config.Pool], or nil
}

// lease carries the reserved connection to an admitted handler call, through the call's context.
type lease struct {
	handler     connectionUser
	servicePool *pgxpool.Pool
	reserved    atomic.Pointer[reservation] // nil once the handler has taken the connection
}

type leaseKey struct{}

// leaseOf returns the lease of a handler's call, or nil if the call was not admitted.
func leaseOf(ctx context.Context, handler connectionUser) *lease {
	l, _ := ctx.Value(leaseKey{}).(*lease)
	if l == nil || l.handler != handler {
		return nil
	}
	return l
}

// take hands over the reserved connection. Later calls return the zero reservation, for example
// when middleware calls the handler twice.
func (l *lease) take() reservation {
	if reserved := l.reserved.Swap(nil); reserved != nil {
		return *reserved
	}
	return reservation{}
}

// withAdmission returns opts, extended by an admission if h is a [connectionUser].
func (w *Worker) withAdmission(subscriber string, h Handler, opts []SubscribeOption) []SubscribeOption {
	user, ok := h.(connectionUser)
	if !ok {
		return opts
	}
	a := &admission{subscriber: subscriber, group: w.cfg.Group, handler: user, servicePool: w.cfg.Pool}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.admissions = append(w.admissions, a)
	return append(slices.Clone(opts), dispatch.WithAdmission(a))
}

func (w *Worker) allAdmissions() []*admission {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.admissions)
}

// pool returns the pool that the handler's connections count against, or nil if none is known. The
// result is not cached, because the service can call SetMaxOpenConns on a *sql.DB at any time.
func (a *admission) pool() boundedPool { return a.handler.database().pool(a.servicePool) }

// name identifies the subscriber among those of all workers in the process.
func (a *admission) name() string { return groups.Stored(a.group, a.subscriber) }

// Admit implements [dispatch.Admission].
func (a *admission) Admit(ctx context.Context) (context.Context, func(), error) {
	waitCtx, cancel := stopping.Context(ctx)
	defer cancel()
	l, release, err := a.acquire(waitCtx)
	if err != nil {
		return nil, nil, err
	}
	return context.WithValue(ctx, leaseKey{}, l), release, nil
}

// lateWaitDivisor limits the wait of [admitLate] to a tenth of the handler's remaining time.
const lateWaitDivisor = 10

// admitLate admits a call from inside the handler. That is needed when the service wraps the
// handler in its own, so that Subscribe cannot recognise a [connectionUser]. The handler's timeout
// is already running, so the wait is short.
func admitLate(ctx context.Context, handler connectionUser) (*lease, func(), error) {
	a := &admission{group: groups.From(ctx), handler: handler}
	if completion := dispatch.CompletionOf(ctx); completion != nil {
		a.subscriber = completion.Subscriber
	}
	waitCtx, cancel := stopping.Context(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		waitCtx, cancel = context.WithTimeout(waitCtx, time.Until(deadline)/lateWaitDivisor)
		defer cancel()
	}
	return a.acquire(waitCtx)
}

// acquire waits for a slot and a connection. It returns a lease and a function that releases both.
// It fails only if ctx is done.
func (a *admission) acquire(ctx context.Context) (*lease, func(), error) {
	l := &lease{handler: a.handler, servicePool: a.servicePool}
	pool := a.pool()
	if pool == nil {
		return l, func() {}, nil
	}

	share := pool.share()
	share.Join(a.name(), pool.size())
	granted := share.Take(a.name(), ctx.Done())
	if !granted {
		return nil, nil, errNoConnection
	}
	reserved := a.reserve(ctx, pool)
	l.reserved.Store(&reserved)

	release := func() {
		l.take().release()
		share.Release(a.name())
	}
	if ctx.Err() != nil {
		release()
		return nil, nil, errNoConnection
	}
	return l, release, nil
}

// reserve waits for a connection for as long as the pool is exhausted. After any other failure it
// returns the zero reservation. The handler then tries to connect by itself, and reports the error.
func (a *admission) reserve(ctx context.Context, pool boundedPool) reservation {
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, reserveTimeout)
		reserved, err := a.handler.database().reserve(attemptCtx)
		timedOut := attemptCtx.Err() != nil
		cancel()
		if err == nil && pool.size() == 1 {
			reserved.release() // Middleware may need the only connection before the handler runs.
			return reservation{}
		}
		if err == nil {
			return reserved
		}
		if !timedOut || ctx.Err() != nil || !pool.exhausted() {
			return reservation{}
		}
	}
}

// sharePools registers each subscriber in the pools that its handlers use, and returns the limits
// of all subscribers.
//
// A call that is waiting for admission can no longer be paused or handed over to another replica.
// So if all handlers of a subscriber need a slot, its concurrency is lowered to the number of slots
// plus one. The extra call keeps the subscriber's place in the queue for slots.
func (w *Worker) sharePools() []dispatch.Limits {
	for _, a := range w.allAdmissions() {
		if pool := a.pool(); pool != nil {
			pool.share().Join(a.name(), pool.size())
		}
	}

	limits := w.dispatcher.Limits()
	types := w.dispatcher.Types()
	for i, subscriber := range w.dispatcher.Subscribers() {
		var slots, lacking, boundedHandlers int
		for _, a := range w.allAdmissions() {
			pool := a.pool()
			if a.subscriber != subscriber || pool == nil {
				continue
			}
			poolSlots, poolLacking := pool.share().Capacity()
			slots = max(slots, poolSlots)
			lacking = max(lacking, poolLacking)
			boundedHandlers++
		}

		stored := groups.Stored(w.cfg.Group, subscriber)
		if lacking > 0 {
			w.cfg.Log.Warn().Str("subscriber", stored).Int("missing_connections", lacking).
				Msg("pool_too_small: transactional subscribers can block each other; give their pool more connections than it has subscribers")
		}

		concurrency := cmp.Or(limits[i].Concurrency, w.cfg.Concurrency, poller.DefaultConcurrency)
		if boundedHandlers == 0 || concurrency <= slots {
			continue
		}
		w.cfg.Log.Info().Str("subscriber", stored).Int("connections", slots).
			Msg("pool_shared: a transactional subscriber uses at most half of its pool; enlarge it to run more at once")
		if boundedHandlers == len(types[i]) {
			limits[i].Concurrency = slots + 1
		}
	}
	return limits
}
