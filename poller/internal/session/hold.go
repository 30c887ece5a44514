package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Hold keeps the locks of a pooled owner in an open transaction, because a pooler must leave a
// transaction on one server session. The transaction touches no table. Two kinds of maintenance
// still wait for it:
//
//   - pg_repack and CREATE INDEX CONCURRENTLY wait for the server to end the transaction. So the
//     hold replaces it each second, and the locks are never free in between: see [Hold.renew].
//   - A pooler that pauses waits to get the session back, which a renewal does not do. So the hold
//     ends when the pooler stops serving other clients: see [Hold.watchPooler].
type Hold struct {
	locks   HoldLocks
	work    *pgx.Conn
	stop    context.CancelFunc
	tasks   sync.WaitGroup
	stalled atomic.Bool           // the probe's answer is late
	lost    atomic.Pointer[error] // why the hold has ended

	mu   sync.Mutex
	conn *pgx.Conn // has the transaction
}

// HoldLocks are the keys of the advisory locks that a hold keeps.
type HoldLocks = eventsdb.HoldInTransactionParams

// HoldConns are the connections of a pooled owner.
type HoldConns struct {
	Holder *pgx.Conn // in a [pgsession.Owning] transaction that has the locks
	Probe  *pgx.Conn // shows whether the pooler serves other clients
	Work   *pgx.Conn // runs the owner's statements
}

const (
	// renewEvery is how long one transaction of a hold lasts.
	renewEvery = time.Second
	// holdTimeout limits each round trip in the transaction.
	holdTimeout = 2 * Lease
	// noSnapshot is a statement that takes no snapshot. An index build that has seen a snapshot
	// waits for the end of its transaction.
	noSnapshot = "SHOW transaction_isolation"
)

var errHoldEnded = errors.New("the worker has released its lock")

// NewHold keeps the locks until [Hold.End], also while the worker shuts down. It closes Holder and
// Probe in the end. If it loses the locks before, it interrupts Work.
func NewHold(ctx context.Context, conns HoldConns, locks HoldLocks) *Hold {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	h := &Hold{locks: locks, conn: conns.Holder, work: conns.Work, stop: stop}
	h.tasks.Go(func() {
		h.keepRenewing(ctx)
		h.release(ctx)
	})
	h.tasks.Go(func() {
		err := h.watchPooler(ctx, conns.Probe)
		h.lose(err)
		Close(ctx, conns.Probe)
	})
	return h
}

// End releases the locks, and closes the hold's connections. h may be nil.
func (h *Hold) End() {
	if h == nil {
		return
	}
	h.lost.CompareAndSwap(nil, &errHoldEnded)
	h.stop()
	h.tasks.Wait()
}

// lose ends the hold because of a failure, unless it has ended before. The owner's statement may be
// waiting in the pooler's queue, and must not run later without the locks.
func (h *Hold) lose(cause error) {
	first := h.lost.CompareAndSwap(nil, &cause)
	if first {
		interrupt(h.work)
		h.stop()
	}
}

// err returns why the hold has ended, or nil.
func (h *Hold) err() error {
	if cause := h.lost.Load(); cause != nil {
		return *cause
	}
	return nil
}

// steady reports whether the hold has its locks, and is not about to give them up.
func (h *Hold) steady() bool { return !h.stalled.Load() && h.lost.Load() == nil }

// keepRenewing returns when the hold has ended.
func (h *Hold) keepRenewing(ctx context.Context) {
	err := h.confirm(ctx) // drops the snapshot of the statement that took the locks
	for err == nil {
		err = pause.For(ctx, renewEvery)
		if err == nil {
			err = h.send(ctx, h.renew)
		}
	}
}

// renew moves the locks to a new transaction. Locks of the session bridge the commit, so no other
// worker can get in between. It is one round trip, so the session does not keep those locks if the
// worker freezes or dies.
func (h *Hold) renew(ctx context.Context) error {
	keys := []any{h.locks.LockKey, h.locks.FirstKeys, h.locks.SecondKeys}
	var batch pgx.Batch
	batch.Queue(eventsdb.HoldInSession, keys...)
	pgsession.QueueNextOwning(&batch)
	batch.Queue(eventsdb.HoldInTransaction, keys...)
	batch.Queue(eventsdb.ReleaseInSession, keys...)
	batch.Queue(noSnapshot) // the extended protocol keeps the last portal, with its snapshot
	return h.conn.SendBatch(ctx, &batch).Close()
}

// confirm returns nil if the hold has had its locks without a break until now.
func (h *Hold) confirm(ctx context.Context) error {
	return h.send(ctx, func(ctx context.Context) error { return h.conn.PgConn().Exec(ctx, noSnapshot).Close() })
}

// send makes a round trip in the transaction. Any failure ends the hold.
func (h *Hold) send(ctx context.Context, roundTrip func(context.Context) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdTimeout)
	defer cancel()
	err := roundTrip(ctx)
	if err != nil {
		// Without the SQLSTATE, which would make it a refusal that is tried again.
		h.lose(fmt.Errorf("the transaction with the worker's lock has ended: %s", err.Error()))
	}
	return h.err()
}

// release gives the session back to the pooler, without our locks and name. It sends one message,
// because the session belongs to the pooler after the answer.
func (h *Hold) release(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	sql := "ROLLBACK; RESET application_name"
	if h.conn.PgConn().TxStatus() == 'E' { // a renewal may have failed halfway
		sql += "; SELECT pg_catalog.pg_advisory_unlock_all()"
	}
	_ = h.conn.PgConn().Exec(ctx, sql).Close() // if it fails, the pooler closes the session
	Close(ctx, h.conn)
}
