package handlertx

import (
	"context"
	"sync/atomic"

	"github.com/outbox/outbox/internal/lib/handlerctx"
)

// subscriberPool implements [handlerctx.Pool].
type subscriberPool struct {
	pool      boundedPool
	stored    string // see [admission]
	servesAll bool
}

// reservation is a slot that waits for its call. Whoever sets claimed must release it.
type reservation struct {
	pool    boundedPool
	release func()
	claimed atomic.Bool
}

type reservationKey struct{}

func (p *subscriberPool) Reserve(ctx context.Context, waiting func()) (reserved context.Context, cancel func()) {
	waitCtx, endWait := handlerctx.UntilShutdown(ctx)
	defer endWait()
	release, err := takeSlot(waitCtx, p.pool, p.stored, waiting)
	if err != nil {
		return ctx, func() {}
	}
	r := &reservation{pool: p.pool, release: release}
	return context.WithValue(ctx, reservationKey{}, r), func() {
		unused := r.claimed.CompareAndSwap(false, true)
		if unused {
			release()
		}
	}
}

func (p *subscriberPool) Full() bool { return p.pool.share().Full(p.stored) }

func (p *subscriberPool) ServesAll() bool { return p.servesAll }

// claimSlot returns the slot that was reserved for a call, or else waits for one.
func claimSlot(ctx context.Context, pool boundedPool, subscriber string) (release func(), err error) {
	r, reserved := ctx.Value(reservationKey{}).(*reservation)
	if reserved {
		reserved = r.claimed.CompareAndSwap(false, true)
	}
	if reserved && r.pool == pool {
		return r.release, nil
	}
	if reserved { // The service has changed the limit of a *sql.DB.
		r.release()
	}
	waitCtx, cancel := handlerctx.UntilShutdown(ctx)
	defer cancel()
	return takeSlot(waitCtx, pool, subscriber, nil)
}
