package pgsession

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Alive reports whether a listening session answers before ctx ends, and is on the pool's server.
// It writes no WAL. Behind a pooler, which has process ids of its own, it reports false.
//
// conn must have been made with [Config]. Another goroutine must wait for its notifications, and
// may run no more statements on it.
func Alive(ctx context.Context, pool *pgxpool.Pool, conn *pgx.Conn) bool {
	here, err := eventsdb.New(Statements(pool)).SessionHere(ctx, eventsdb.SessionHereParams{
		Pid: int32(conn.PgConn().PID()), ApplicationPrefix: pgnames.Application,
	})
	if err != nil || !here {
		return false
	}
	// The server answers Sync with ReadyForQuery, which WaitForNotification reads and skips.
	sync, _ := (&pgproto3.Sync{}).Encode(nil) // never fails
	waiting := Waiting(conn)
	sent := time.Now()
	if _, err := conn.PgConn().Conn().Write(sync); err != nil {
		return false
	}
	for pause.For(ctx, 5*time.Millisecond) == nil {
		if elapsed := time.Since(sent); waiting() < elapsed { // a read has returned since
			return true
		}
	}
	return false
}
