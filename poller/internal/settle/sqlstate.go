package settle

import (
	"errors"
	"strings"

	"github.com/outbox/outbox/internal/pg/errtext"
)

const (
	// cachedPlanChanged is the SQLSTATE of "cached plan must not change result type". Repeating the
	// statement succeeds.
	cachedPlanChanged = errtext.FeatureNotSupported
	// raiseException is the default SQLSTATE of RAISE in PL/pgSQL.
	raiseException = "P0001"
)

// hookError wraps an error from [Target.OnPublished]. The handler has succeeded, so the error must
// not cause the event to be delivered again.
type hookError struct{ err error }

func (e *hookError) Error() string { return "the audit or OnPublished failed: " + e.err.Error() }
func (e *hookError) Unwrap() error { return e.err }

// isDataFault reports whether err was caused by the rows of a statement, so that the same rows
// would fail again. That covers data exceptions (SQLSTATE class 22), integrity violations (23),
// access rule violations (42), and RAISE in a trigger. All other errors, such as outages, deadlocks
// and timeouts, are treated as transient.
//
// Class 42 from the hook is not a data fault, because a missing table or privilege affects all
// rows.
func isDataFault(err error) bool {
	code := errtext.SQLState(err)
	if strings.HasPrefix(code, "42") {
		return !isHookError(err)
	}
	return strings.HasPrefix(code, "22") || strings.HasPrefix(code, "23") || code == raiseException
}

func isHookError(err error) bool {
	_, ok := errors.AsType[*hookError](err)
	return ok
}
