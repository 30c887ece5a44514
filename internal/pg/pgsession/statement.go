package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// framed is an eventsdb.DBTX that does something before and after each statement. The function
// starts the statement. Its rows are [framedRows] if something is left to do.
type framed func(ctx context.Context, sql string, args []any) (pgx.Rows, error)

func (f framed) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return f(ctx, sql, args)
}

func (f framed) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	rows, err := f(ctx, sql, args)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	rows.Close()
	return rows.CommandTag(), rows.Err()
}

func (f framed) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	rows, err := f(ctx, sql, args)
	return firstRow{rows, err}
}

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

// endWith returns the result of a query, and calls end once with the statement's error when the
// statement is over. The result of end becomes the error.
func endWith(rows pgx.Rows, err error, end func(error) error) (pgx.Rows, error) {
	if err != nil {
		return nil, end(err)
	}
	return &framedRows{Rows: rows, end: end}, nil
}

type framedRows struct {
	pgx.Rows
	end func(error) error
	err error
}

func (r *framedRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}
	return more
}

func (r *framedRows) Scan(dest ...any) error {
	err := r.Rows.Scan(dest...)
	if err != nil {
		r.Close() // as pgx does
	}
	return err
}

func (r *framedRows) Close() {
	if r.end != nil {
		r.Rows.Close()
		r.err = r.end(r.Rows.Err())
		r.end = nil
	}
}

func (r *framedRows) Err() error { return r.err }
