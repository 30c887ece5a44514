package errtext

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/puddle/v2"
)

// Transient reports whether a transaction that has failed with err can succeed if it is repeated at
// once: after a deadlock, a serialization failure, or a change of a cached statement's columns.
func Transient(err error) bool {
	if state := SQLState(err); state == DeadlockDetected || state == SerializationFailure {
		return true
	}
	// A stale statement has no SQLSTATE of its own. The routines check a prepared statement, and
	// the result formats that pgx derives from a cached description.
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == FeatureNotSupported && pg.Routine == "RevalidateCachedQuery" ||
		pg.Code == ProtocolViolation && pg.Routine == "PortalSetResultFormat")
}

// NoConnection reports whether err means that a connection was lost, or could not be opened.
func NoConnection(err error) bool {
	if err == nil || Interrupted(err) {
		return false
	}
	_, network := errors.AsType[*net.OpError](err)
	closed := []error{io.EOF, io.ErrUnexpectedEOF, pgconn.ErrConnClosed, puddle.ErrClosedPool, driver.ErrBadConn, sql.ErrConnDone}
	state := SQLState(err)
	return LoginFailed(err) || network || slices.ContainsFunc(closed, func(target error) bool { return errors.Is(err, target) }) ||
		strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57P") || state == TooManyConnections
}

// LoginFailed reports whether err comes from an attempt to open a connection.
func LoginFailed(err error) bool {
	_, byConnect := errors.AsType[*pgconn.ConnectError](err)
	_, byConnect2 := errors.AsType[*pgconn.ConnectionError](err) // also by a pool from pgxpool.New2
	return byConnect || byConnect2
}

// LoginRejected reports whether the server does not accept a login's user, password or database.
func LoginRejected(err error) bool {
	state := SQLState(err)
	return state == InvalidAuthorization || state == InvalidPassword || state == InvalidCatalogName
}

// Interrupted reports whether a timeout or a cancellation has caused err. Either can close the
// connection, although the server is well.
func Interrupted(err error) bool {
	state := SQLState(err)
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		state == IdleInTransactionTimeout || state == TransactionTimeout
}
