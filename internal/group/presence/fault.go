package presence

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

// FaultKind identifies the part of a worker that is failing.
type FaultKind string

// The kinds of faults.
const (
	Marks       FaultKind = "marks"        // Writing the outcomes of deliveries fails.
	Audit       FaultKind = "audit"        // Marking fails because audit.events rejects the copy.
	Hook        FaultKind = "hook"         // Marking fails because OnPublished returns an error.
	LockedEvent FaultKind = "locked_event" // Marking waits for a row lock.
	Fetches     FaultKind = "fetches"      // Fetching events fails.
	Copy        FaultKind = "copy"         // The database is a copy of production.
	PoolFull    FaultKind = "pool_full"    // The connection pool has no free connection.
	SlowLogin   FaultKind = "login_slow"   // The connection pool waits for a login.
	NoSession   FaultKind = "no_session"   // The worker has no session for its locks.
	Stalled     FaultKind = "stalled"      // The reader of a pipe has stopped reading.
	Unannounced FaultKind = "unannounced"  // Publishers send no notifications.
	Polling     FaultKind = "polling"      // Notifications do not arrive.
	Clock       FaultKind = "clock"        // The worker's clock differs from the database's.
)

// Fault is a worker's most severe current problem. The zero value means that the worker is healthy.
type Fault struct {
	Kind FaultKind `json:"kind"`
	// Reason is a one-line description. It must not quote event data, because erasures do not cover
	// the reports.
	Reason   string `json:"reason"`
	SQLState string `json:"sqlstate,omitzero"`
	// Check is the name of the CHECK constraint on audit.events that rejected a row, if any.
	Check string `json:"check,omitzero"`
}

// StepError is the error of an additional step in the transaction that marks events. Step is
// [Audit] or [Hook].
type StepError struct {
	Step FaultKind
	Err  error
}

func (e *StepError) Error() string { return e.Err.Error() }
func (e *StepError) Unwrap() error { return e.Err }

// redactedReason replaces an error message that could contain event data.
const redactedReason = "the error can quote an event, so only the worker's log and /readyz show it"

// FaultOf converts a worker's error to a fault of the given kind. It uses [Audit], [Hook],
// [LockedEvent], [Copy] or [SlowLogin] instead if err shows that more specific cause.
func FaultOf(kind FaultKind, err error) Fault {
	fault := Fault{Kind: kind, Reason: errtext.Line(err)}
	if step, ok := errors.AsType[*StepError](err); ok {
		fault.Kind = step.Step
	}
	if errors.Is(err, pgsession.ErrEventLocked) {
		fault.Kind = LockedEvent
	}
	if errors.Is(err, schema.ErrCopy) {
		fault.Kind = Copy
	}
	if errors.Is(err, pgsession.ErrSlowLogin) {
		fault.Kind = SlowLogin
	}
	if fault.Kind == Hook {
		fault.Reason = redactedReason
	}
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return fault
	}

	// PostgreSQL normally puts row values only in an error's detail, which is omitted here. But the
	// messages of data exceptions (class 22) and of RAISE can contain values too.
	message := errtext.OneLine(pgErr.Message)
	if strings.HasPrefix(pgErr.Code, "22") || strings.HasPrefix(pgErr.Code, "P0") || pgErr.Routine == "exec_stmt_raise" {
		message = redactedReason
	}
	fault.SQLState = pgErr.Code
	fault.Reason = fmt.Sprintf("%s (SQLSTATE %s)", message, pgErr.Code)
	if pgErr.Code == errtext.CheckViolation && pgErr.SchemaName == "audit" && pgErr.TableName == "events" {
		fault.Check = pgErr.ConstraintName
	}
	return fault
}
