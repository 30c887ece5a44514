package admin

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/operate/transaction"
)

// DB is the database handle that the functions of this package run on: a *pgxpool.Pool, a *pgx.Conn
// or a pgx.Tx. With a pgx.Tx, changes take effect when the caller commits.
type DB interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	Begin(ctx context.Context) (pgx.Tx, error)
}

// ErrCommitUnknown means that the server's response to COMMIT was lost, so the transaction may or
// may not have been committed. Test for it with errors.Is.
var ErrCommitUnknown = transaction.ErrCommitUnknown
