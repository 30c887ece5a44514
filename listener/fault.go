package listener

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// fault describes why the listener is degraded.
type fault struct {
	reason string
	// persistent identifies a cause that needs an operator, so that it is logged once per outage.
	// It is empty for a transient fault.
	persistent string
}

// directAddressAdvice is appended to faults that a pooler or a standby can cause.
const directAddressAdvice = "use --listen-url with a direct address of the primary"

// sessionFault classifies an error that ended a session or prevented a connection. It decides by
// SQLSTATE (PostgreSQL manual, appendix A).
func sessionFault(err error) fault {
	reason := words.SingleSpaced(err.Error())
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) {
		return fault{reason: reason}
	}
	switch {
	case pgErr.Code == errtext.ReadOnlyTransaction: // LISTEN during recovery
		return fault{reason: reason + ": the server is a standby; " + directAddressAdvice, persistent: pgErr.Code}
	case pgErr.Code == errtext.FeatureNotSupported, // a pooler or a server without LISTEN
		pgErr.Code == errtext.ProtocolViolation: // a pooler that rejects a startup parameter
		return fault{reason: reason + ": " + directAddressAdvice, persistent: pgErr.Code}
	case strings.HasPrefix(pgErr.Code, "28"), // invalid authorization: password, role, pg_hba.conf
		pgErr.Code == errtext.InvalidCatalogName, // no such database
		pgErr.Code == errtext.InsufficientPrivilege:
		return fault{reason: reason, persistent: pgErr.Code}
	default:
		return fault{reason: reason}
	}
}

// neverEchoedFault describes a probe timeout on a session that has never received a probe.
func neverEchoedFault(timeout time.Duration) fault {
	return fault{
		reason: fmt.Sprintf("a notification sent through the pool did not arrive within %v: "+
			"the listener may be connected to a transaction-mode pooler or to another server or database than the pool; %s",
			timeout, directAddressAdvice),
		persistent: "never echoed",
	}
}

// wentSilentFault describes a probe timeout on a session that has received earlier probes.
func wentSilentFault(timeout time.Duration) fault {
	return fault{reason: fmt.Sprintf("the connection went silent: a notification sent through the pool did not arrive within %v", timeout)}
}

// listenTimeoutFault describes a LISTEN that did not complete in time.
func listenTimeoutFault(timeout time.Duration) fault {
	return fault{reason: fmt.Sprintf("LISTEN was not answered within %v", timeout)}
}

// sendFault describes a probe that could not be sent. The listening session may still work.
func sendFault(err error) fault {
	return fault{reason: "probe could not be sent: " + words.SingleSpaced(err.Error())}
}
