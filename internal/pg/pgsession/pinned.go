package pgsession

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// ErrSessionChanged: a connection has got another server session, which does not have its locks.
var ErrSessionChanged = errors.New("the connection has got another server session: was a pooler switched to transaction mode?")

// divisionByZero is the SQLSTATE by which the query RequireSession refuses.
const divisionByZero = "22012"

// Pinned runs statements only in the server session that conn had when [Config] examined it. In any
// other they fail with [ErrSessionChanged]. The check travels with the statement, in one
// transaction, and a connection without a proxy goes without it.
func Pinned(conn *pgx.Conn) eventsdb.DBTX {
	s := sessionOf(conn.PgConn())
	if !s.proxied {
		return conn
	}
	return framed(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		var batch pgx.Batch
		batch.Queue(eventsdb.RequireSession, s.pid)
		batch.Queue(sql, args...)
		results := conn.SendBatch(ctx, &batch)
		end := func(err error) error { return cmp.Or(err, results.Close()) }
		if _, err := results.Exec(); err != nil {
			if errtext.SQLState(err) == divisionByZero || errtext.LostStatement(err) {
				err = ErrSessionChanged
			}
			return nil, end(err)
		}
		rows, err := results.Query()
		return endWith(rows, err, end)
	})
}
