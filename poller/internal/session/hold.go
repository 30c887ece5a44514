package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Hold keeps a worker's advisory locks behind a transaction pooler such as PgBouncer. It holds them
// in an open transaction, because the pooler must keep a transaction on one server session. The
// transaction touches no table, but two kinds of maintenance still wait for it:
//
//   - pg_repack and CREATE INDEX CONCURRENTLY wait for the transaction to end. So the hold replaces
//     it every second, without releasing the locks in between. See [Hold.renew].
//   - A pooler that is pausing (PgBouncer's PAUSE) waits to get the session back, and a renewal
//     does not return it. So the hold ends when the pooler stops serving other clients. See
//     [Hold.watchPooler].
type Hold struct {
	locks    HoldLocks
	work     *pgx.Conn
	stop     context.CancelFunc
	tasks    sync.WaitGroup
	stalled  atomic.Bool           // the pooler is slow to answer the current probe
	endCause atomic.Pointer[error] // nil until the hold ends

	mu   sync.Mutex
	conn *pgx.Conn // the connection with the open transaction
}

// HoldLocks are the keys of the advisory locks that a hold keeps.
type HoldLocks = eventsdb.HoldInTransactionParams

// HoldConns are the three connections that a worker needs behind a transaction pooler.
type HoldConns struct {
	Holder *pgx.Conn // in a [pgsession.Owning] transaction that has the locks
	Probe  *pgx.Conn // shows whether the pooler serves other clients
	Work   *pgx.Conn // runs the fetch loop's statements
}

const (
	// renewInterval is how long one transaction of a hold lasts.
	renewInterval = time.Second
	// holdTimeout limits each round trip in the transaction.
	holdTimeout = 2 * Lease
	// noSnapshot is a statement that takes no snapshot. If a concurrent index build sees the hold's
	// transaction with a snapshot, the build waits for that transaction to end. It repeats a
	// setting of that transaction, because SET has the shortest response.
	noSnapshot = "SET LOCAL statement_timeout = 0"
)

var errHoldEnded = errors.New("the worker has released its lock")

// NewHold keeps the locks until [Hold.End] is called, even after ctx is done. The hold closes
// conns.Holder and conns.Probe when it ends. If it loses the locks early, it interrupts conns.Work.
func NewHold(ctx context.Context, conns HoldConns, locks HoldLocks) *Hold {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	h := &Hold{locks: locks, conn: conns.Holder, work: conns.Work, stop: stop}
	h.tasks.Go(func() {
		h.keepRenewing(ctx)
		h.release(ctx)
	})
	h.tasks.Go(func() {
		err := h.watchPooler(ctx, conns.Probe)
		h.fail(err)
		Close(ctx, conns.Probe)
	})
	return h
}

// End releases the locks, and closes the hold's connections. h may be nil.
func (h *Hold) End() {
	if h == nil {
		return
	}
	h.endCause.CompareAndSwap(nil, &errHoldEnded)
	h.stop()
	h.tasks.Wait()
}

// fail ends the hold with cause, unless it has already ended. It interrupts the work connection,
// because a statement that is queued in the pooler must not run later without the locks.
func (h *Hold) fail(cause error) {
	first := h.endCause.CompareAndSwap(nil, &cause)
	if first {
		interrupt(h.work)
		h.stop()
	}
}

// err returns why the hold has ended, or nil.
func (h *Hold) err() error {
	if cause := h.endCause.Load(); cause != nil {
		return *cause
	}
	return nil
}

// healthy reports whether the hold has its locks, and is not about to give them up.
func (h *Hold) healthy() bool { return !h.stalled.Load() && h.endCause.Load() == nil }

// keepRenewing renews the transaction every renewInterval, until the hold ends.
func (h *Hold) keepRenewing(ctx context.Context) {
	err := h.confirm(ctx) // This drops the snapshot of the statement that took the locks.
	for err == nil {
		err = pause.For(ctx, renewInterval)
		if err == nil {
			err = h.send(ctx, h.renew)
		}
	}
}

// renew moves the locks to a new transaction. Session-level locks bridge the commit, so that no
// other worker can take over in between. All of this is sent in one round trip, so the
// session-level locks are released even if the worker freezes or dies.
func (h *Hold) renew(ctx context.Context) error {
	keys := []any{h.locks.LockKey, h.locks.FirstKeys, h.locks.SecondKeys}
	var batch pgx.Batch
	batch.Queue(eventsdb.HoldInSession, keys...)
	pgsession.QueueNextOwning(&batch)
	batch.Queue(eventsdb.HoldInTransaction, keys...)
	batch.Queue(eventsdb.ReleaseInSession, keys...)
	// End with noSnapshot, because the extended protocol keeps the last statement's portal open,
	// along with any snapshot.
	batch.Queue(noSnapshot)
	return h.conn.SendBatch(ctx, &batch).Close()
}

// confirm returns nil if the locks have been held continuously until now.
func (h *Hold) confirm(ctx context.Context) error {
	return h.send(ctx, func(ctx context.Context) error {
		return h.conn.PgConn().Exec(ctx, noSnapshot).Close()
	})
}

// send makes a round trip in the transaction. Any failure ends the hold.
func (h *Hold) send(ctx context.Context, roundTrip func(context.Context) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.err(); err != nil { // saves a round trip, which could block until holdTimeout
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdTimeout)
	defer cancel()
	err := roundTrip(ctx)
	if err != nil {
		// Do not wrap err. With a SQLSTATE, [Session.Rejected] would treat it as retryable.
		h.fail(fmt.Errorf("the transaction with the worker's lock has ended: %s", err.Error()))
	}
	return h.err()
}

// release drops the locks, resets the application name, and returns the session to the pooler. It
// must send a single message, because the pooler can reassign the session after the response.
func (h *Hold) release(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	sql := "ROLLBACK; RESET application_name"
	if h.conn.PgConn().TxStatus() == 'E' { // A failed renewal may have left session-level locks.
		sql += "; SELECT pg_catalog.pg_advisory_unlock_all()"
	}
	_ = h.conn.PgConn().Exec(ctx, sql).Close() // If this fails, the pooler closes the session.
	Close(ctx, h.conn)
}
