package handlertx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// These errors name a handler's mistakes that would otherwise lose its writes.
var (
	errTxEnded        = errors.New("a TypedTx or TypedSQLTx handler must not commit or roll back its transaction; return nil to commit, or an error to roll back")
	errRolledBack     = errors.New("the commit was a rollback: the handler has ignored the error of a statement, or has sent ROLLBACK")
	errFalseDuplicate = errors.New("the handler returned ErrAlreadyDelivered, but no earlier transaction has handled the event; return nil to commit")
	errSecondHandler  = errors.New("another transaction of this call has recorded the delivery, so this handler cannot run; give each TypedTx or TypedSQLTx handler a subscriber of its own")
)

const (
	// maxTries limits the transactions of one call, so that an event which always aborts its
	// transaction still becomes a dead letter.
	maxTries = 10
	// maxLosses limits those that lose their connection after the service's function was called.
	maxLosses = 5
	// tryBackoff, times the number of tries so far, limits the random wait before the next one.
	tryBackoff = 10 * time.Millisecond
	// freeRetryDelay is the delay after a failure that costs no attempt.
	freeRetryDelay = time.Second
)

// handler decodes an event's data, and runs the service's function in a transaction.
type handler struct {
	dispatch.Handler
	db database

	shares bool // see [Shared]
	share  func(ctx context.Context, events []*event.Event, work func(context.Context) error) error
}

// Transactional implements [dispatch.SelfCompleting].
func (*handler) Transactional() {}

// CheckData implements [jsontype.Checked].
func (h *handler) CheckData() error { return jsontype.CheckHandler(h.Handler) }

// Decoder is [dispatch.Typed], or its counterpart for a definition's codec.
type Decoder[T any] func(fn func(context.Context, *event.Event, T) error) dispatch.Handler

// OnPGX implements outbox.TypedTx.
func OnPGX[T any](db pgsession.Beginner, typed Decoder[T], fn func(context.Context, pgx.Tx, *event.Event, T) error) dispatch.Handler {
	source := pgxDatabase{db}
	return newHandler(source, source.connect, typed, fn)
}

// OnSQL implements outbox.TypedSQLTx.
func OnSQL[T any](db *sql.DB, typed Decoder[T], fn func(context.Context, *sql.Tx, *event.Event, T) error) dispatch.Handler {
	source := sqlDatabase{db}
	return newHandler(source, source.connect, typed, fn)
}

func newHandler[T, Tx any](
	db database,
	connect func(context.Context) (connection[Tx], error),
	typed Decoder[T],
	fn func(context.Context, Tx, *event.Event, T) error,
) *handler {
	h := &handler{db: db}
	h.share = func(ctx context.Context, events []*event.Event, work func(context.Context) error) error {
		c := call[Tx]{handler: h, connect: connect}
		return c.share(ctx, events, work)
	}
	h.Handler = typed(func(ctx context.Context, e *event.Event, data T) error {
		if shared, ok := ctx.Value(sharedTxKey{}).(*sharedTx[Tx]); ok {
			return shared.join(ctx, func(ctx context.Context, tx Tx) error { return fn(ctx, tx, e, data) })
		}
		c := call[Tx]{handler: h, connect: connect}
		c.work = func(ctx context.Context, tx Tx, again bool) error {
			if !again {
				return fn(ctx, tx, e, data)
			}
			// fn may have modified data, so decode it anew.
			return typed(func(ctx context.Context, e *event.Event, data T) error {
				return fn(ctx, tx, e, data)
			}).Handle(ctx, e)
		}
		return c.run(ctx)
	})
	return h
}

// call is one call of a handler.
type call[Tx any] struct {
	handler *handler
	connect func(context.Context) (connection[Tx], error)
	work    func(ctx context.Context, tx Tx, again bool) error // calls the service's function

	slot    slot
	conn    connection[Tx] // nil if the next try needs a connection
	delayed bool           // see [slot.wait]
	worked  bool           // some try has called work
	losses  []error        // the errors of those that then lost their connection
}

// try describes how one transaction ended.
type try struct {
	err        error
	receiptErr error // set if err comes from the receipt
	worked     bool  // the service's function was called
	lost       bool  // the connection has failed
}

// repeatable reports whether another try may succeed at once. A login fails only in a custom Begin.
func (t try) repeatable() bool {
	return errtext.Transient(t.err) || t.lost && !errtext.LoginFailed(t.err)
}

func (c *call[Tx]) run(ctx context.Context) error {
	completion, err := openCompletion(ctx)
	if err != nil {
		return err
	}
	ctx = context.WithValue(ctx, managedKey{}, completion)
	slot, release, err := slotOf(ctx, c.handler)
	if err != nil {
		return dispatch.RetryAfter(freeRetryDelay, err)
	}
	defer release()
	c.slot = slot
	defer c.releaseConnection()

	var tries int
	var aborted error // why the last try was needed
	defer func() { logRepeats(ctx, tries, aborted) }()
	for {
		tries++
		err = c.acquireConnection(ctx)
		if err != nil {
			return c.judge(ctx, completion, try{err: err, lost: errtext.NoConnection(err)})
		}
		t := c.transact(ctx)
		if t.lost && t.worked {
			c.losses = append(c.losses, t.err)
		}
		if !t.repeatable() || tries == maxTries || len(c.losses) == maxLosses || ctx.Err() != nil {
			return c.judge(ctx, completion, t)
		}
		// Keep a sound connection, because each of the others can have stale plans too.
		if t.lost {
			c.releaseConnection()
		}
		timeout.Restart(ctx)
		if pause.For(ctx, rand.N(time.Duration(tries)*tryBackoff)) != nil {
			return t.err
		}
		aborted = t.err
	}
}

func (c *call[Tx]) acquireConnection(ctx context.Context) (err error) {
	if c.conn == nil {
		c.delayed, err = c.slot.wait(ctx, func(ctx context.Context) (err error) {
			c.conn, err = c.connect(ctx)
			return err
		})
	}
	return err
}

func (c *call[Tx]) releaseConnection() {
	if c.conn != nil {
		c.conn.release()
		c.conn = nil
	}
}

// transact writes the receipt, calls the service's function, and commits.
func (c *call[Tx]) transact(ctx context.Context) (t try) {
	var workErr error
	defer func() {
		// A failed rollback shows a lost connection, whatever the service's function has made of
		// the error. But the function can close it too, by a timeout of its own.
		rollbackErr := c.conn.rollback(ctx)
		if workErr != nil {
			t.lost = errtext.NoConnection(rollbackErr) && !errtext.Interrupted(workErr)
		} else {
			// A custom Begin can log in as the event's tenant, so a rejection is no outage.
			t.lost = errtext.NoConnection(t.err) && !errtext.LoginRejected(t.err)
		}
	}()

	e, _ := event.FromContext(ctx)
	var r receipt
	tx, err := c.conn.begin(ctx, completeArgs(ctx, statementLimit(ctx), e), func(row pgx.Row) error {
		r, t.receiptErr = c.handler.readReceipt(ctx, row)
		return t.receiptErr
	})
	if err != nil {
		t.err = err
		return t
	}
	again := c.worked
	c.worked = true
	workErr = c.work(ctx, tx, again)
	if workErr != nil {
		return try{err: workErr, worked: true}
	}
	err = c.conn.commit(ctx)
	if err == nil {
		err = c.conn.confirm(ctx, r.txID)
	}
	return try{err: err, worked: true}
}

// judge returns the result of a call whose last try is t. It decides whether the attempt counts.
func (c *call[Tx]) judge(ctx context.Context, completion *dispatch.Completion, t try) error {
	duplicate := errors.Is(t.receiptErr, ErrAlreadyDelivered)
	switch {
	case duplicate && completion.Done && completion.By != c.handler:
		return errSecondHandler
	case duplicate || t.err == nil:
		completion.Done = true
		completion.By = c.handler
		return nil
	case errors.Is(t.receiptErr, errStrictIsolation): // No event is at fault.
		return dispatch.Unavailable(t.err)
	case errors.Is(t.err, ErrAlreadyDelivered):
		return errFalseDuplicate
	case ctx.Err() == nil && hasEnded(t.err):
		return fmt.Errorf("%w: %w", errTxEnded, t.err)
	case errtext.SQLState(t.receiptErr) == errtext.ReadOnlyTransaction: // The server is a standby.
		c.conn.discard()
		if pool, ok := c.slot.pool.(pgxPool); ok {
			pgsession.Renew(ctx, pool.pool)
		}
		return dispatch.RetryAfter(freeRetryDelay, t.err)
	case errtext.SQLState(t.err) == errtext.Fenced, t.worked && c.delayed && ctx.Err() != nil:
		return dispatch.RetryAfter(freeRetryDelay, t.err)
	case t.worked:
		return t.err
	case len(c.losses) > 0: // The event may have brought the server down.
		return dispatch.PerhapsUnavailable(fmt.Errorf("%s; then: %s", c.losses[0].Error(), t.err.Error()))
	case errtext.Interrupted(t.err), timedOutOnServer(t.err):
		return dispatch.RetryAfter(freeRetryDelay, fmt.Errorf("wait for a connection of the pool, or for a lock: %w", t.err))
	case t.lost:
		return dispatch.Unavailable(t.err)
	}
	return t.err
}
