package session

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
)

// Hold is the open transaction that has the locks of a pooled owner. A pooler must keep a
// transaction on one server session. The transaction touches no table and has no snapshot, so
// neither a migration nor VACUUM waits for it.
type Hold struct {
	mu   sync.Mutex
	conn *pgx.Conn
	lost error // why the transaction has ended
	stop context.CancelFunc
}

// holdEvery is how often a hold shows the server that its worker is not frozen.
const holdEvery = time.Second

// NewHold keeps the transaction of conn alive until [Hold.End], also while the worker shuts down.
func NewHold(ctx context.Context, conn *pgx.Conn) *Hold {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	h := &Hold{conn: conn, stop: stop}
	go func() {
		for h.confirm(ctx) == nil && pause.For(ctx, holdEvery) == nil {
		}
	}()
	return h
}

// confirm returns nil if the transaction is still open. It uses the simple protocol: the extended
// one keeps its last portal, with a snapshot.
func (h *Hold) confirm(ctx context.Context) error { return h.send(ctx, eventsdb.BackendPID, 2*Lease) }

// End releases the locks, and closes the connection. h may be nil.
func (h *Hold) End(ctx context.Context) {
	if h == nil {
		return
	}
	h.stop()
	_ = h.send(ctx, "ROLLBACK", closeTimeout) // else the pooler closes the server's session
	h.mu.Lock()
	defer h.mu.Unlock()
	Close(ctx, h.conn)
}

func (h *Hold) send(ctx context.Context, sql string, timeout time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lost != nil {
		return h.lost
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if err := h.conn.PgConn().Exec(ctx, sql).Close(); err != nil {
		// Without the SQLSTATE, which would make it a refusal that is tried again.
		h.lost = fmt.Errorf("the transaction with the worker's lock has ended: %s", err.Error())
	}
	return h.lost
}
