package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// idleLimit is how long a transaction may wait for its next statement. The server then ends it,
// because the transaction of a frozen process would hold up VACUUM, pg_repack and a pooler's pause.
// It must be longer than the five seconds in which a pooled worker may start handlers without an
// answer.
const idleLimit = "8s"

const (
	limitIdling = "SET LOCAL idle_in_transaction_session_timeout = '" + idleLimit + "'"
	// liftLimit returns a row if the transaction had our limit. A caller's limit stays.
	liftLimit = `SELECT pg_catalog.set_config('idle_in_transaction_session_timeout', '0', true)
		WHERE pg_catalog.current_setting('idle_in_transaction_session_timeout') = '` + idleLimit + "'"
)

// Callback runs call without [idleLimit], because a service's function may wait for anything. After
// an error the caller must roll tx back.
func Callback(ctx context.Context, tx pgx.Tx, call func() error) error {
	if HasOwnCallbacks(ctx) {
		return call()
	}
	lifted, err := tx.Exec(ctx, liftLimit)
	if err != nil {
		return err
	}
	err = call()
	if err != nil || lifted.RowsAffected() == 0 {
		return err
	}
	_, err = tx.Exec(ctx, limitIdling)
	return err
}

type ownCallbacksKey struct{}

// WithOwnCallbacks says that all callbacks under ctx are ours: they only run statements, or wait
// within [KeepAlive]. So their transactions keep [idleLimit]. No code of a service may get ctx and
// pass it back to us.
func WithOwnCallbacks(ctx context.Context) context.Context {
	return context.WithValue(ctx, ownCallbacksKey{}, true)
}

// HasOwnCallbacks reports whether ctx comes from [WithOwnCallbacks].
func HasOwnCallbacks(ctx context.Context) bool { return ctx.Value(ownCallbacksKey{}) != nil }
