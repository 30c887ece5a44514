package errtext

import (
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// MayHaveCommitted reports whether a transaction may be committed although it failed with err. That
// is the case if COMMIT may have been sent, and no response arrived.
func MayHaveCommitted(err error) bool {
	rejected := SQLState(err) != "" || errors.Is(err, pgx.ErrTxCommitRollback)
	// pgx flags ErrConnClosed as safe to retry, but also returns it for a lost response to COMMIT.
	unsent := pgconn.SafeToRetry(err) && !errors.Is(err, pgconn.ErrConnClosed)
	return err != nil && !rejected && !unsent
}
