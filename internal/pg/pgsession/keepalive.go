package pgsession

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/pause"
)

// pingInterval is far below [idleTimeout], so that pings arrive in time even on a busy machine.
const pingInterval = 250 * time.Millisecond

// KeepAlive runs work, which may block on a disk or a pipe, and pings tx between work's statements.
// As a result, [idleTimeout] expires only if the whole process freezes. work may call only Exec,
// Query and QueryRow on the transaction that it receives.
func KeepAlive(ctx context.Context, tx pgx.Tx, work func(pgx.Tx) error) error {
	shared := &sharedTx{Tx: tx}
	workCtx, stop := context.WithCancel(ctx)
	defer stop()
	pingErr := make(chan error, 1)
	go func() {
		var err error
		for err == nil && pause.For(workCtx, pingInterval) == nil {
			// Use ctx rather than workCtx, because cancelling a ping closes the connection.
			err = shared.ping(ctx)
		}
		pingErr <- err
	}()
	err := work(shared)
	stop()
	// A failed ping has the server's error, whereas work only sees a closed connection.
	return cmp.Or(<-pingErr, err)
}

// sharedTx serialises the statements and pings on a transaction.
type sharedTx struct {
	pgx.Tx
	mu sync.Mutex // held from the start of a statement until its rows are closed
}

// ping pings the server, unless a statement is running.
func (s *sharedTx) ping(ctx context.Context) error {
	if !s.mu.TryLock() {
		return nil
	}
	defer s.mu.Unlock()
	if s.Conn().IsClosed() {
		return nil // The statement that lost the connection reports the cause.
	}
	return s.Conn().Ping(ctx)
}

func (s *sharedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	s.mu.Lock()
	rows, err := s.Tx.Query(ctx, sql, args...)
	return withCleanup(rows, err, func(err error) error {
		s.mu.Unlock()
		return err
	})
}

func (s *sharedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return QueryFunc(s.query).Exec(ctx, sql, args...)
}

func (s *sharedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return QueryFunc(s.query).QueryRow(ctx, sql, args...)
}

func (s *sharedTx) query(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
	return s.Query(ctx, sql, args...)
}
