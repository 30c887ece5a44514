package pgsession

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// ErrSessionChanged means that a pooler moved a connection to another server session, which does
// not hold the connection's locks.
var ErrSessionChanged = errors.New("the connection was moved to another server session: was a pooler switched to transaction mode?")

// Pinned wraps conn so that statements run only in the server session that conn had when it was
// opened with [Config]. In any other session they fail with [ErrSessionChanged]. The check shares
// the statement's round trip and transaction. A connection without a proxy needs no check.
func Pinned(conn *pgx.Conn) eventsdb.DBTX {
	s := sessionOf(conn.PgConn())
	if !s.proxied {
		return conn
	}
	return QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		var batch pgx.Batch
		batch.Queue(eventsdb.RequireSession, s.pid)
		batch.Queue(sql, args...)
		timeout.Progress(ctx)
		results := conn.SendBatch(ctx, &batch)
		cleanup := func(err error) error { return cmp.Or(err, results.Close()) }
		if _, err := results.Exec(); err != nil {
			// RequireSession signals the wrong session by dividing by zero.
			if errtext.SQLState(err) == errtext.DivisionByZero || errtext.LostStatement(err) {
				err = ErrSessionChanged
			}
			return nil, cleanup(err)
		}
		rows, err := results.Query()
		return withCleanup(rows, err, cleanup)
	})
}
