// Package once lets an operator's action take effect only once, however often it is requested.
//
// All requests for the action carry the same id, which becomes its id in events.outbox_action. The
// first request that commits a row there owns the action. Any other request fails before it writes
// a row, which rolls back its changes. Nothing is held between transactions, so this works across
// processes and behind a transaction pooler.
//
// The console puts the [Request] into the context, where package actions finds it.
package once

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// ErrRepeated means that another request has already recorded the action.
var ErrRepeated = errors.New("the action was already submitted")

// Request is one attempt to run an action. It is not safe for concurrent use.
type Request struct {
	id      uuid.UUID
	claimed bool
}

type requestKey struct{}

// WithRequest returns the context for one attempt to run the action with the given id.
func WithRequest(ctx context.Context, id uuid.UUID) (context.Context, *Request) {
	r := &Request{id: id}
	return context.WithValue(ctx, requestKey{}, r), r
}

// Claimed reports whether [Claim] has succeeded for r. If not, r has changed nothing.
func (r *Request) Claimed() bool { return r.claimed }

// ActionID returns the id of the action that ctx requests, or else a new one.
func ActionID(ctx context.Context) uuid.UUID {
	if r, ok := ctx.Value(requestKey{}).(*Request); ok {
		return r.id
	}
	return uuid.New()
}

// Check returns [ErrRepeated] if the action is recorded.
func Check(ctx context.Context, q *eventsdb.Queries, id uuid.UUID) error {
	_, err := q.RecordedAction(ctx, id)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	return ErrRepeated
}

// Claim makes the request in ctx the owner of its action, or returns [ErrRepeated]. It does nothing
// if ctx has no request.
//
// q must be the READ COMMITTED transaction that records the action. It must already hold its row
// locks, so that it cannot deadlock with another request. If it fails after Claim, the request must
// end.
func Claim(ctx context.Context, q *eventsdb.Queries) error {
	r, ok := ctx.Value(requestKey{}).(*Request)
	if !ok || r.claimed {
		return nil
	}
	err := q.LockAction(ctx, eventsdb.LockActionParams{LockKey: pgnames.ActionLock, ID: r.id})
	if err != nil {
		return err
	}

	// This is a separate statement, so that it sees what the lock's previous holder has committed.
	err = Check(ctx, q, r.id)
	r.claimed = err == nil
	return err
}
