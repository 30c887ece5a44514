package handlertx

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/handlerctx"
)

// Subscribers tracks the transactional subscribers of one worker. It is safe for concurrent use.
type Subscribers struct {
	Group       string
	ServicePool *pgxpool.Pool // the worker's Config.Pool, or nil
	Log         zerolog.Logger

	mu         sync.Mutex
	admissions []*admission
	pools      atomic.Pointer[[]handlerctx.Pool] // by subscriber index; set by SharePools
	warned     sync.Map                          // the subscribers that warnOfWrapper has logged
}

// WithAdmission returns opts, extended by an admission if h comes from [OnPGX] or [OnSQL].
func (s *Subscribers) WithAdmission(subscriber string, h dispatch.Handler, opts []dispatch.SubscribeOption) []dispatch.SubscribeOption {
	ours, ok := h.(*handler)
	if !ok {
		return opts
	}
	a := &admission{subscriber: subscriber, stored: groups.Stored(s.Group, subscriber), handler: ours, servicePool: s.ServicePool}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.admissions = append(s.admissions, a)
	opts = append(slices.Clone(opts), dispatch.WithAdmission(a))
	if !ours.shares {
		return opts
	}
	// All handlers of a subscriber that use the same pool can join each other's transactions.
	first := slices.IndexFunc(s.admissions, func(o *admission) bool {
		return o.subscriber == subscriber && o.handler.shares && o.handler.db == ours.db
	})
	return append(opts, dispatch.WithSharedTx(s.admissions[first]))
}

// Handlers returns the number of a subscriber's transactional handlers.
func (s *Subscribers) Handlers(subscriber string) int { return len(s.admissionsOf(subscriber)) }

// all returns a copy of the admissions.
func (s *Subscribers) all() []*admission {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.admissions)
}

func (s *Subscribers) admissionsOf(subscriber string) []*admission {
	return slices.DeleteFunc(s.all(), func(a *admission) bool { return a.subscriber != subscriber })
}

// bounded returns the admissions whose pool is known.
func (s *Subscribers) bounded() []*admission {
	return slices.DeleteFunc(s.all(), func(a *admission) bool { return a.pool() == nil })
}

// SharePools registers each subscriber in the pools that its handlers use, and returns the limits
// of all subscribers of d. concurrency applies to those without a limit of their own.
//
// A call that is waiting for admission can no longer be paused or handed over to another replica.
// So if all handlers of a subscriber need a slot, its concurrency is lowered to the number of slots
// plus one. The extra call keeps the subscriber's place in the queue for slots.
func (s *Subscribers) SharePools(d *dispatch.Dispatcher, concurrency int) []dispatch.Limits {
	admissions := s.bounded()
	for _, a := range admissions {
		a.pool().share().Join(a.stored, a.pool().size())
	}
	s.warnOfSmallPools(admissions)

	limits := d.Limits()
	types := d.Types()
	pools := make([]handlerctx.Pool, len(types))
	for i, subscriber := range d.Subscribers() {
		pools[i] = s.onlyPoolOf(subscriber, len(types[i]))
		var slots, boundedHandlers int
		for _, a := range admissions {
			if a.subscriber != subscriber {
				continue
			}
			poolSlots, _ := a.pool().share().Capacity()
			slots = max(slots, poolSlots)
			boundedHandlers++
		}

		if boundedHandlers == 0 || cmp.Or(limits[i].Concurrency, concurrency) <= slots {
			continue
		}
		s.Log.Info().Str("subscriber", groups.Stored(s.Group, subscriber)).Int("connections", slots).
			Msg("pool_shared: a transactional subscriber uses at most half of its pool; enlarge it to run more at once")
		if boundedHandlers == len(types[i]) {
			limits[i].Concurrency = slots + 1
		}
	}
	s.pools.Store(&pools)
	return limits
}

// onlyPoolOf returns the pool that all transactional handlers of a subscriber use, or nil. handlers
// is the number of its handlers of any kind.
func (s *Subscribers) onlyPoolOf(subscriber string, handlers int) handlerctx.Pool {
	own := s.admissionsOf(subscriber)
	if len(own) == 0 {
		return nil
	}
	pool := own[0].pool()
	if pool == nil || slices.ContainsFunc(own, func(a *admission) bool { return a.pool() != pool }) {
		return nil
	}
	return &subscriberPool{pool: pool, stored: own[0].stored, servesAll: len(own) == handlers}
}

// warnOfSmallPools logs one warning for each pool that is too small, with its first subscriber.
func (s *Subscribers) warnOfSmallPools(admissions []*admission) {
	warned := make(map[*poolShare]bool)
	for _, a := range admissions {
		share := a.pool().share()
		_, lacking := share.Capacity()
		if lacking <= 0 || warned[share] {
			continue
		}
		warned[share] = true
		s.Log.Warn().Str("subscriber", a.stored).Int("missing_connections", lacking).
			Msg("pool_too_small: transactional subscribers can block each other; give their pool more connections than it has subscribers")
	}
}

type subscribersKey struct{}

// NewContext returns the context from which the worker derives those of its handlers.
func (s *Subscribers) NewContext(ctx context.Context) context.Context {
	return context.WithValue(handlerctx.WithPools(ctx, s.poolOf), subscribersKey{}, s)
}

func (s *Subscribers) poolOf(subscriber int) handlerctx.Pool {
	pools := *s.pools.Load()
	if len(pools) == 0 { // A worker without subscribers still has a reader, which skips all events.
		return nil
	}
	return pools[subscriber]
}
