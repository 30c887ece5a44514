package handlertx

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// A shared transaction writes all receipts first, so a handler that commits it would record events
// that have not run. A cursor guards against that: COMMIT must run the query of a cursor WITH HOLD,
// and this query fails. The other two statements fail if the cursor's transaction has ended.
const (
	forbidCommitSQL = `DECLARE outbox_shared CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit a shared transaction')`
	checkOpenSQL    = `MOVE 0 IN outbox_shared`
	allowCommitSQL  = `CLOSE outbox_shared`
)

var errHookNeedsEvent = fmt.Errorf("%w: a hook of the pool reads the event from its context", errors.ErrUnsupported)

// Shared lets the events of a handler from [OnPGX] or [OnSQL] share transactions.
func Shared(h dispatch.Handler) dispatch.Handler {
	h.(*handler).shares = true
	return h
}

// sharedTx is in the context of a handler that must use it, instead of beginning a transaction.
type sharedTx[Tx any] struct {
	tx   Tx
	conn connection[Tx]
}

type sharedTxKey struct{}

// join runs the service's function for one event.
func (s sharedTx[Tx]) join(ctx context.Context, work func(context.Context, Tx) error) error {
	// Hide the transaction from nested handlers, which must fail as they do under TypedTx.
	err := work(context.WithValue(ctx, sharedTxKey{}, nil), s.tx)
	if err != nil {
		return err
	}

	// If the function has ended the transaction, the next event's statements would commit at once.
	inspected := false
	err = s.conn.inspect(func(session *pgconn.PgConn) error {
		inspected = true
		return checkInTransaction(session)
	})
	if inspected || err != nil {
		return err
	}
	return s.conn.exec(ctx, checkOpenSQL)
}

// ShareTx implements [dispatch.TxSharer].
func (a *admission) ShareTx(ctx context.Context, events []*event.Event, work func(context.Context) error) error {
	return a.handler.share(ctx, events, work)
}

// share tries one transaction for all events. It need not judge a failure, because each event then
// gets a call of its own.
func (c *call[Tx]) share(ctx context.Context, events []*event.Event, work func(context.Context) error) error {
	c.slot, _ = ctx.Value(slotKey{c.handler}).(slot)
	hooksCtx := &eventWatcher{Context: event.NewContext(ctx, events[0])}
	err := c.acquireConnection(hooksCtx)
	if err != nil {
		return err
	}
	defer c.releaseConnection()
	stop := c.disconnectAfter(ctx)
	defer stop()
	defer func() { _ = c.conn.rollback(ctx) }() // A failed rollback closes the connection.

	tx, err := c.beginShared(ctx, hooksCtx, events)
	if hooksCtx.read.Load() { // The connection may now belong to the first event's tenant.
		return errHookNeedsEvent
	}
	if err != nil {
		return err
	}
	managed := context.WithValue(ctx, managedKey{}, dispatch.CompletionOf(ctx))
	err = work(context.WithValue(managed, sharedTxKey{}, sharedTx[Tx]{tx, c.conn}))
	if err != nil {
		return err
	}
	err = c.conn.exec(ctx, allowCommitSQL)
	if err != nil {
		return err
	}
	return c.conn.commit(ctx)
}

// beginShared writes the receipts of events in a new transaction that cannot commit yet.
func (c *call[Tx]) beginShared(ctx, hooksCtx context.Context, events []*event.Event) (Tx, error) {
	beginCtx := ctx
	if _, isSQL := c.handler.db.(sqlDatabase); isSQL { // A driver can select a tenant in BeginTx.
		beginCtx = hooksCtx
	}
	tx, err := c.conn.begin(beginCtx, completeArgs(ctx, events...), func(row pgx.Row) error {
		r, err := readReceipt(event.NewContext(ctx, events[0]), row)
		warnOfIsolation(ctx, r.defaultIsolation)
		return err
	})
	if err != nil {
		return tx, err
	}
	return tx, c.conn.exec(ctx, forbidCommitSQL)
}

// disconnectAfter closes the connection's socket when ctx ends. The server then releases the locks
// of the other events, even if the running handler ignores ctx. With other drivers than pgx,
// database/sql rolls the transaction back. Call stop before releasing the connection.
func (c *call[Tx]) disconnectAfter(ctx context.Context) (stop func()) {
	stop = func() {}
	_ = c.conn.inspect(func(session *pgconn.PgConn) error { // If this fails, so does BEGIN.
		socket := session.Conn()
		unregister := context.AfterFunc(ctx, func() { _ = socket.Close() })
		stop = func() {
			intact := unregister()
			if !intact {
				c.conn.discard()
			}
		}
		return nil
	})
	return stop
}

// eventWatcher is a context that records whether its event was read.
type eventWatcher struct {
	context.Context
	read atomic.Bool
}

func (w *eventWatcher) Value(key any) any {
	value := w.Context.Value(key)
	if _, isEvent := value.(*event.Event); isEvent {
		w.read.Store(true)
	}
	return value
}
