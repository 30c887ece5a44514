package pgsession

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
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
		unprepared := takeUnpreparedRun(conn, sql)
		if unprepared {
			return s.queryUnprepared(ctx, conn, sql, args)
		}
		return s.query(ctx, conn, sql, args)
	})
}

// query runs sql if conn is still in the session s.
func (s session) query(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	var batch pgx.Batch
	batch.Queue(eventsdb.RequireSession, s.pid)
	batch.Queue(sql, args...)
	timeout.Progress(ctx)
	results := conn.SendBatch(ctx, &batch)
	cleanup := func(err error) error { return cmp.Or(err, results.Close()) }
	if _, err := results.Exec(); err != nil {
		return nil, cleanup(explainFailedPin(err))
	}
	rows, err := results.Query()
	return withCleanup(rows, err, cleanup)
}

// queryUnprepared is [session.query] with unnamed statements, which a pgx.Batch cannot choose.
func (s session) queryUnprepared(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	var params pgx.ExtendedQueryBuilder
	if err := params.Build(conn.TypeMap(), nil, args); err != nil {
		return nil, err
	}
	var batch pgconn.Batch
	batch.ExecParams(eventsdb.RequireSession, [][]byte{strconv.AppendInt(nil, int64(s.pid), 10)}, nil, nil, nil)
	batch.ExecParams(sql, params.ParamValues, nil, params.ParamFormats, nil)
	timeout.Progress(ctx)
	results := conn.PgConn().ExecBatch(ctx, &batch)
	cleanup := func(err error) error { return cmp.Or(err, results.Close()) }
	check, err := nextRows(conn, results)
	if err == nil {
		check.Close()
		err = check.Err()
	}
	if err != nil {
		return nil, cleanup(explainFailedPin(err))
	}
	rows, err := nextRows(conn, results)
	return withCleanup(rows, err, cleanup)
}

// explainFailedPin translates an error of RequireSession, which signals the wrong session by
// dividing by zero.
func explainFailedPin(err error) error {
	if errtext.SQLState(err) == errtext.DivisionByZero || errtext.LostStatement(err) {
		return ErrSessionChanged
	}
	return err
}
