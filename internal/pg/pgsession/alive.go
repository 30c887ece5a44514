package pgsession

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Alive reports whether a listening connection responds before ctx ends, and is connected to the
// same server as pool. The check writes no WAL. It always reports false behind a pooler or a
// proxy, because those announce their own process ids.
//
// conn must have been made with [Config]. Another goroutine must be waiting for notifications on
// conn, and must run no further statements on it.
func Alive(ctx context.Context, pool Pool, conn *pgx.Conn) bool {
	visible, err := eventsdb.New(Statements(pool)).SessionHere(ctx, eventsdb.SessionHereParams{
		Pid: int32(conn.PgConn().PID()), ApplicationPrefix: pgnames.Application,
	})
	return err == nil && visible && Responds(ctx, conn)
}

// Responds is like [Alive], but does not check which server responds.
func Responds(ctx context.Context, conn *pgx.Conn) bool {
	// The server answers Sync with ReadyForQuery, which WaitForNotification reads and skips.
	sync, _ := (&pgproto3.Sync{}).Encode(nil) // never fails
	waiting := Waiting(conn)
	sent := time.Now()
	if _, err := conn.PgConn().Conn().Write(sync); err != nil {
		return false
	}
	for pause.For(ctx, 5*time.Millisecond) == nil {
		// If the current read began after the Sync was sent, the server has sent something since.
		if elapsed := time.Since(sent); waiting() < elapsed {
			return true
		}
	}
	return false
}
