package handlertx

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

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

const (
	// giveWayAfter is how long after its first handler has begun the server may keep a shared
	// transaction. It is below PostgreSQL's default deadlock_timeout, after which a transaction of
	// the service that waits for the first handler's locks would be aborted.
	giveWayAfter = 925 * time.Millisecond
	// cancelGrace lets the cancel request of pgx reach a nearby pooler before the socket closes.
	// The pooler then forgets which session the request is for.
	cancelGrace = 50 * time.Millisecond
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

	ctx       context.Context // of the whole transaction
	limit     time.Duration   // the server's current timeout for a statement
	giveWayAt time.Time       // see [giveWayAfter]
}

type sharedTxKey struct{}

// join runs the service's function for one event.
func (s *sharedTx[Tx]) join(ctx context.Context, work func(context.Context, Tx) error) error {
	// The server's timeout starts anew with each statement, so it has to shrink as time passes.
	if s.limit > time.Until(s.giveWayAt) {
		s.limit = statementLimit(s.ctx)
		err := s.conn.exec(ctx, "SELECT "+limitStatementsSQL(milliseconds(s.limit)))
		if err != nil {
			return err
		}
	}

	// Hide the transaction from nested handlers, which must fail as they do under TypedTx.
	err := work(context.WithValue(ctx, sharedTxKey{}, nil), s.tx)
	if err != nil {
		return err
	}

	// If the function has ended the transaction, the next event's statements would commit at once.
	if isPGX(s.conn) {
		return s.conn.inspect(checkInTransaction)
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
	// A middleware may have hidden the deadline, from which the server's timeouts are derived.
	ctx, cancel := context.WithTimeout(ctx, dispatch.CompletionOf(ctx).Timeout+statementMargin)
	defer cancel()
	stop := c.disconnectAfter(ctx)
	defer stop()
	defer func() { _ = c.conn.rollback(ctx) }() // A failed rollback closes the connection.

	shared, err := c.beginShared(ctx, hooksCtx, events)
	if hooksCtx.read.Load() { // The connection may now belong to the first event's tenant.
		return errHookNeedsEvent
	}
	if err != nil {
		return err
	}
	managed := context.WithValue(ctx, managedKey{}, dispatch.CompletionOf(ctx))
	err = work(context.WithValue(managed, sharedTxKey{}, shared))
	if err != nil {
		return err
	}
	err = c.conn.exec(ctx, allowCommitSQL) // This also proves that the transaction can commit.
	if err != nil {
		return err
	}
	return c.conn.commit(ctx)
}

// beginShared writes the receipts of events in a new transaction that cannot commit yet.
func (c *call[Tx]) beginShared(ctx, hooksCtx context.Context, events []*event.Event) (s *sharedTx[Tx], err error) {
	beginCtx := ctx
	if _, isSQL := c.handler.db.(sqlDatabase); isSQL { // A driver can select a tenant in BeginTx.
		beginCtx = hooksCtx
	}
	s = &sharedTx[Tx]{conn: c.conn, ctx: ctx, limit: statementLimit(ctx)}
	s.tx, err = c.conn.begin(beginCtx, completeArgs(ctx, s.limit, events...), func(row pgx.Row) error {
		_, err := c.handler.readReceipt(event.NewContext(ctx, events[0]), row)
		return err
	})
	if err != nil {
		return nil, err
	}
	err = c.conn.exec(ctx, forbidCommitSQL)
	s.giveWayAt = time.Now().Add(giveWayAfter)
	return s, err
}

// disconnectAfter closes the connection's socket when ctx has ended, so that a handler that ignores
// ctx cannot keep the transaction going. With other drivers than pgx, database/sql rolls the
// transaction back. Call stop before releasing the connection.
func (c *call[Tx]) disconnectAfter(ctx context.Context) (stop func()) {
	stop = func() {}
	_ = c.conn.inspect(func(session *pgconn.PgConn) error { // If this fails, so does BEGIN.
		socket := session.Conn()
		unregister := context.AfterFunc(ctx, func() {
			time.AfterFunc(cancelGrace, func() { _ = socket.Close() })
		})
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
