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
	"github.com/outbox/outbox/internal/worker/poolshare"
	"github.com/outbox/outbox/poller"
)

// reserveTimeout limits one wait for a connection. The wait begins again while the pool is
// exhausted. Otherwise the database is silent, and the handler's call reports that.
const reserveTimeout = 30 * time.Second

var errNoConnection = errors.New("no connection was free in the handlers' half of the pool")

// connectionUser is a handler of ours that takes a connection for each call.
type connectionUser interface{ database() txDatabase }

// admission is the [dispatch.Admission] of a [connectionUser]. A call waits for a slot in the
// handlers' share of the pool, and then for the connection itself.
type admission struct {
	subscriber  string
	group       string
	handler     connectionUser
	servicePool *pgxpool.Pool // It is [Config.Pool], or nil.
}

// lease is what an admitted call finds in its context.
type lease struct {
	handler     connectionUser
	servicePool *pgxpool.Pool
	reserved    atomic.Pointer[reservation] // It is nil once the handler has taken the connection.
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

// take returns the reserved connection, and none if middleware calls the handler a second time.
func (l *lease) take() reservation {
	if reserved := l.reserved.Swap(nil); reserved != nil {
		return *reserved
	}
	return reservation{}
}

// withAdmission returns the options of a subscription, with an admission if the handler takes a
// connection.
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

// pool is asked for each call, because the service can limit a *sql.DB at any time.
func (a *admission) pool() boundedPool { return a.handler.database().pool(a.servicePool) }

func (a *admission) join(pool boundedPool) *poolshare.Subscriber {
	return pool.share().Join(groups.Stored(a.group, a.subscriber))
}

// Admit implements [dispatch.Admission].
func (a *admission) Admit(ctx context.Context) (context.Context, func(), error) {
	waiting, cancel := stopping.Context(ctx)
	defer cancel()
	l, release, err := a.wait(waiting)
	if err != nil {
		return nil, nil, err
	}
	return context.WithValue(ctx, leaseKey{}, l), release, nil
}

// lateWait divides a handler's remaining time: [admitLate] waits for a tenth of it.
const lateWait = 10

// admitLate admits a handler that the service has wrapped in its own, so that the worker has not
// recognised it. The timeout runs already, so the call waits only briefly.
func admitLate(ctx context.Context, handler connectionUser) (*lease, func(), error) {
	a := &admission{group: groups.From(ctx), handler: handler}
	if completion := dispatch.CompletionOf(ctx); completion != nil {
		a.subscriber = completion.Subscriber
	}
	waiting, cancel := stopping.Context(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		waiting, cancel = context.WithTimeout(waiting, time.Until(deadline)/lateWait)
		defer cancel()
	}
	return a.wait(waiting)
}

// wait returns a lease and the function that ends it. It fails only if ctx ends.
func (a *admission) wait(ctx context.Context) (*lease, func(), error) {
	l := &lease{handler: a.handler, servicePool: a.servicePool}
	pool := a.pool()
	if pool == nil {
		return l, func() {}, nil
	}
	party := a.join(pool)
	if !party.Take(poolshare.Slots(pool.size()), ctx.Done()) {
		return nil, nil, errNoConnection
	}
	reserved := a.reserve(ctx, pool)
	l.reserved.Store(&reserved)
	began := time.Now()
	release := func() {
		l.take().release()
		party.Release(time.Since(began))
	}
	if ctx.Err() != nil {
		release()
		return nil, nil, errNoConnection
	}
	return l, release, nil
}

// reserve waits for a connection for as long as the pool is exhausted. After any other failure it
// returns none: the handler then tries by itself, and reports the error.
func (a *admission) reserve(ctx context.Context, pool boundedPool) reservation {
	for {
		trying, cancel := context.WithTimeout(ctx, reserveTimeout)
		reserved, err := a.handler.database().reserve(trying)
		timedOut := trying.Err() != nil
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

// sharePools enters the subscribers in the shares of their pools, and returns the limits of all
// subscribers.
//
// A call that waits for admission can no longer be paused, or pass to another replica. So a
// subscriber whose handlers all wait for slots starts only one call more than there are slots. That
// call keeps the subscriber's place in the queue.
func (w *Worker) sharePools() []dispatch.Limits {
	limits := w.dispatcher.Limits()
	types := w.dispatcher.Types()
	for i, subscriber := range w.dispatcher.Subscribers() {
		slots := 0
		bounded := 0
		for _, a := range w.allAdmissions() {
			pool := a.pool()
			if a.subscriber != subscriber || pool == nil {
				continue
			}
			a.join(pool)
			slots = max(slots, poolshare.Slots(pool.size()))
			bounded++
		}
		wanted := cmp.Or(limits[i].Concurrency, w.cfg.Concurrency, poller.DefaultConcurrency)
		if bounded == 0 || wanted <= slots {
			continue
		}
		w.cfg.Log.Info().Str("subscriber", subscriber).Int("connections", slots).
			Msg("pool_shared: transactional handlers use at most half of their pool; enlarge it to run more at once")
		if bounded == len(types[i]) {
			limits[i].Concurrency = slots + 1
		}
	}
	return limits
}
