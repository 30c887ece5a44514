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

// keepAliveInterval is far below [idleLimit], so that a busy machine does not miss it.
const keepAliveInterval = 250 * time.Millisecond

// KeepAlive runs work, which may wait for a disk or a pipe, and pings tx between its statements. So
// [idleLimit] ends the transaction only if the whole process freezes. work may call only Exec,
// Query and QueryRow of the transaction that it gets.
func KeepAlive(ctx context.Context, tx pgx.Tx, work func(pgx.Tx) error) error {
	shared := &sharedTx{Tx: tx}
	working, stop := context.WithCancel(ctx)
	defer stop()
	pinged := make(chan error, 1)
	go func() {
		var err error
		for err == nil && pause.For(working, keepAliveInterval) == nil {
			err = shared.ping(ctx) // not working: a cancelled ping closes the connection
		}
		pinged <- err
	}()
	err := work(shared)
	stop()
	return cmp.Or(<-pinged, err) // the ping has the server's reason, and work only a closed connection
}

// sharedTx lets statements and pings take turns on a transaction.
type sharedTx struct {
	pgx.Tx
	mu sync.Mutex // held from the start of a statement until its rows are closed
}

// ping does nothing while a statement runs.
func (s *sharedTx) ping(ctx context.Context) error {
	if !s.mu.TryLock() {
		return nil
	}
	defer s.mu.Unlock()
	if s.Conn().IsClosed() {
		return nil // the statement that has found that out has the reason
	}
	return s.Conn().Ping(ctx)
}

func (s *sharedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	s.mu.Lock()
	rows, err := s.Tx.Query(ctx, sql, args...)
	return endWith(rows, err, func(err error) error {
		s.mu.Unlock()
		return err
	})
}

func (s *sharedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return framed(s.query).Exec(ctx, sql, args...)
}

func (s *sharedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return framed(s.query).QueryRow(ctx, sql, args...)
}

func (s *sharedTx) query(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
	return s.Query(ctx, sql, args...)
}
