package handlerctx

import "context"

// Pool is the connection pool of all transactional handlers of one subscriber. It lets a worker
// wait for a connection before it chooses the events of the call. The events that become ready
// during the wait can then share its transaction.
type Pool interface {
	// Reserve waits for a connection, and first calls waiting if none is free. The call must get
	// the returned context, and then owns the reservation. cancel ends one that no call has used.
	//
	// During a shutdown, Reserve returns ctx without a reservation.
	Reserve(ctx context.Context, waiting func()) (reserved context.Context, cancel func())
	// Full reports whether a further call of the subscriber would have to wait.
	Full() bool
	// ServesAll reports whether every handler of the subscriber needs a connection.
	ServesAll() bool
}

type poolsKey struct{}

// WithPools returns a handler context in which poolOf returns the pool of a subscriber, by its
// index, or nil.
func WithPools(ctx context.Context, poolOf func(subscriber int) Pool) context.Context {
	return context.WithValue(ctx, poolsKey{}, poolOf)
}

// PoolOf returns the pool of a subscriber, or nil if it has none or several.
func PoolOf(ctx context.Context, subscriber int) Pool {
	poolOf, ok := ctx.Value(poolsKey{}).(func(int) Pool)
	if !ok {
		return nil
	}
	return poolOf(subscriber)
}
