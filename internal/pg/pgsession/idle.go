package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// idleTimeout is how long a transaction may be idle before the server terminates its session.
// Without it, the transaction of a frozen process would block VACUUM, pg_repack and a pooler's
// PAUSE.
//
// The timeout must exceed five seconds. A worker behind a transaction pooler holds its locks in a
// transaction, and keeps starting handlers for that long after the server's last response.
const idleTimeout = "8s"

const (
	setIdleTimeout = "SET LOCAL idle_in_transaction_session_timeout = '" + idleTimeout + "'"
	// disableIdleTimeout turns the timeout off and returns a row, but only if the timeout equals
	// idleTimeout. A timeout that the caller chose stays in effect.
	disableIdleTimeout = `SELECT pg_catalog.set_config('idle_in_transaction_session_timeout', '0', true)
		WHERE pg_catalog.current_setting('idle_in_transaction_session_timeout') = '` + idleTimeout + "'"
)

// Callback runs call with [idleTimeout] disabled on tx, because a service's callback may block for
// any length of time. After an error the caller must roll tx back.
func Callback(ctx context.Context, tx pgx.Tx, call func() error) error {
	if HasOwnCallbacks(ctx) {
		return call()
	}
	disabled, err := tx.Exec(ctx, disableIdleTimeout)
	if err != nil {
		return err
	}
	err = call()
	if err != nil || disabled.RowsAffected() == 0 {
		return err
	}
	_, err = tx.Exec(ctx, setIdleTimeout)
	return err
}

type ownCallbacksKey struct{}

// WithOwnCallbacks returns a context under which [Callback] keeps [idleTimeout] in effect. Use it
// if all callbacks belong to Outbox, and either only run statements or block inside [KeepAlive].
// The context must not reach service code that could pass it back to Outbox.
func WithOwnCallbacks(ctx context.Context) context.Context {
	return context.WithValue(ctx, ownCallbacksKey{}, true)
}

// HasOwnCallbacks reports whether ctx comes from [WithOwnCallbacks].
func HasOwnCallbacks(ctx context.Context) bool { return ctx.Value(ownCallbacksKey{}) != nil }
