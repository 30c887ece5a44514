package errtext

import "errors"

// ReadOnlyTransaction is the SQLSTATE of a write on a standby, or where default_transaction_read_only
// is on.
const ReadOnlyTransaction = "25006"

// SQLState returns the SQLSTATE of a server's error, of pgx and lib/pq alike; "" for any other error.
// See the PostgreSQL manual, appendix "PostgreSQL Error Codes".
func SQLState(err error) string {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState()
	}
	return ""
}

// LockNotAvailable is the SQLSTATE of a statement that has run into lock_timeout.
const LockNotAvailable = "55P03"

// TooManyConnections is the SQLSTATE of a login beyond the limit of the server, database or role.
const TooManyConnections = "53300"

// InsufficientPrivilege is the SQLSTATE of a statement that the role may not run.
const InsufficientPrivilege = "42501"
