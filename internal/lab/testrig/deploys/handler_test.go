package deploys

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
)

// shared is a map that handlers and the test use concurrently.
type shared[K comparable, V any] struct{ values sync.Map }

func (s *shared[K, V]) put(key K, value V) { s.values.Store(key, value) }

func (s *shared[K, V]) get(key K) V {
	stored, _ := s.values.Load(key)
	value, _ := stored.(V)
	return value
}

// script connects a history to its handlers, by event id.
type script struct {
	defects shared[int64, defect]
	failed  shared[int64, bool]
}

// trap holds the calls for one event at one place.
type trap struct {
	event  int64
	place  place
	opened chan struct{}
	caught atomic.Int32
	// subscriber limits a trap at withinCall to one subscriber, unless it is empty.
	subscriber string
}

func (t *trap) catches(e *outbox.Event, p place) bool {
	return t != nil && t.event == e.ID && t.place == p
}

// pass waits until the trap is opened, if it is set for this event and place.
func (t *trap) pass(e *outbox.Event, p place) {
	if t.catches(e, p) {
		t.caught.Add(1)
		<-t.opened
	}
}

// handler books each event in the table. Two replicas of three share transactions, so deploys
// switch both ways.
func (r *replica) handler(name string) outbox.Handler {
	book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
		switch d := r.script.defects.get(e.ID); {
		case d.rejects:
			return outbox.Undeliverable(errors.New("rejected on purpose"))
		case d.delays:
			return outbox.RetryAfter(24*time.Hour, errors.New("delayed on purpose"))
		case d.failsFor(name):
			return errors.New("failed on purpose")
		}
		_, err := tx.Exec(ctx, "INSERT INTO booked (event, subscriber, replica) VALUES ($1, $2, $3)", e.ID, name, r.number)
		trap := r.trap.Load()
		if trap.catches(e, beforeCommit) {
			select {
			case <-trap.opened: // The stall is over, and the next cut belongs to another one.
			default:
				r.network.spare(tx.Conn().PgConn().Conn())
			}
		}
		trap.pass(e, beforeCommit)
		if trap != nil && (trap.subscriber == "" || trap.subscriber == name) {
			trap.pass(e, withinCall)
		}
		return err
	}
	if r.number%3 == 0 {
		return outbox.TypedTx(r.pool, book)
	}
	return outbox.TypedTxBatch(r.pool, book)
}

// aroundCall is the middleware that acts outside the handler's transaction.
func (r *replica) aroundCall(next outbox.Handler) outbox.Handler {
	alone := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		r.trap.Load().pass(e, beforeCall)
		err := next.Handle(ctx, e)
		if err != nil {
			r.script.failed.put(e.ID, true)
		}
		r.trap.Load().pass(e, afterCall)
		return err
	})
	return batchGuard{alone, next, r}
}

// sharedBookings counts the events that all histories have booked in shared transactions.
var sharedBookings atomic.Int64

// batchGuard makes a trapped event run alone, because a shared transaction would time out.
type batchGuard struct {
	outbox.Handler
	next    outbox.Handler // see [outbox.BatchWrapper]
	replica *replica
}

func (g batchGuard) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error {
		trap := g.replica.trap.Load()
		if trap != nil && slices.ContainsFunc(events, func(e *outbox.Event) bool { return e.ID == trap.event }) {
			return errors.New("split on purpose")
		}
		err := next(ctx, events)
		if err == nil {
			sharedBookings.Add(int64(len(events)))
		}
		return err
	}
}
