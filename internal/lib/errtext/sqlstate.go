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

// InsufficientPrivilege is the SQLSTATE of a statement that the role may not run.
const InsufficientPrivilege = "42501"
