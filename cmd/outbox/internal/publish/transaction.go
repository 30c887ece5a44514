package publish

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

// autocommit is an outbox.Tx that runs each statement in a transaction of its own. Publishing is
// one statement, so the transaction begins only after the events are validated and encoded. For
// large events, that work can take longer than a transaction may be idle.
//
// The transaction is explicit, because behind a pooler the outbox's session settings apply only
// within one.
type autocommit struct{ conn *pgx.Conn }

func (a autocommit) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return scanFunc(func(dest ...any) error {
		// A signal cancels the statement, which may be waiting for a lock. It does not cancel the
		// COMMIT, whose outcome would then be unknown.
		return pgsession.Within(context.WithoutCancel(ctx), a.conn, pgsession.Writing, func(tx pgx.Tx) error {
			// The order's trigger keeps the ids only if it runs within their statement.
			_, err := tx.Exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE")
			if err == nil {
				err = tx.QueryRow(ctx, sql, args...).Scan(dest...)
			}
			return cmp.Or(ctx.Err(), err)
		})
	})
}

// Conn lets package outbox read the connection's application_name.
func (a autocommit) Conn() *pgx.Conn { return a.conn }

// CommitsEachStatement makes package outbox return the ids that the events keep.
func (autocommit) CommitsEachStatement() {}

func (autocommit) Commit(context.Context) error   { return pgx.ErrTxClosed }
func (autocommit) Rollback(context.Context) error { return pgx.ErrTxClosed }

type scanFunc func(dest ...any) error

func (f scanFunc) Scan(dest ...any) error { return f(dest...) }
