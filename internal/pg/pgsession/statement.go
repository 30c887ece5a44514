package pgsession

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/pgusable"
)

// QueryFunc adapts a function to eventsdb.DBTX, so that one function can wrap Query, Exec and
// QueryRow alike. The function starts the statement, and uses [withCleanup] if it has work to do
// after the statement.
type QueryFunc func(ctx context.Context, sql string, args []any) (pgx.Rows, error)

func (f QueryFunc) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return f(ctx, sql, args)
}

func (f QueryFunc) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	rows, err := f(ctx, sql, args)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	rows.Close()
	return rows.CommandTag(), rows.Err()
}

func (f QueryFunc) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	rows, err := f(ctx, sql, args)
	return firstRow{rows, err}
}

// NilPool replaces a nil pool or connection, so that a query fails instead of panicking.
var NilPool QueryFunc = func(context.Context, string, []any) (pgx.Rows, error) {
	return nil, pgusable.ErrNil
}

// firstRow implements pgx.Row on top of the result of a query.
type firstRow struct {
	rows pgx.Rows
	err  error
}

func (r firstRow) Scan(dest ...any) error {
	if r.err != nil {
		return r.err
	}
	_, err := pgx.CollectOneRow(r.rows, func(row pgx.CollectableRow) (struct{}, error) { return struct{}{}, row.Scan(dest...) })
	return err
}

// nextRows returns the result of a batch's next statement.
func nextRows(conn *pgx.Conn, results *pgconn.MultiResultReader) (pgx.Rows, error) {
	hasResult := results.NextResult()
	if !hasResult {
		return nil, cmp.Or(results.Close(), errors.New("the server has sent no result"))
	}
	return pgx.RowsFromResultReader(conn.TypeMap(), results.ResultReader()), nil
}

// withCleanup wraps the result of a query so that cleanup runs exactly once, when the statement has
// failed or its rows are closed. cleanup receives the statement's error, and returns the error to
// report.
func withCleanup(rows pgx.Rows, err error, cleanup func(error) error) (pgx.Rows, error) {
	if err != nil {
		return nil, cleanup(err)
	}
	return &cleanupRows{Rows: rows, cleanup: cleanup}, nil
}

// cleanupRows is the pgx.Rows that [withCleanup] returns.
type cleanupRows struct {
	pgx.Rows
	cleanup func(error) error
	err     error
}

func (r *cleanupRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}
	return more
}

func (r *cleanupRows) Scan(dest ...any) error {
	err := r.Rows.Scan(dest...)
	if err != nil {
		r.Close() // as pgx does
	}
	return err
}

func (r *cleanupRows) Close() {
	if r.cleanup != nil {
		r.Rows.Close()
		r.err = r.cleanup(r.Rows.Err())
		r.cleanup = nil
	}
}

func (r *cleanupRows) Err() error { return r.err }
