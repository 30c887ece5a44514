package presence

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// FaultKind says which part of a worker fails.
type FaultKind string

// The kinds of faults.
const (
	Marks       FaultKind = "marks"        // the database refuses outcomes
	Audit       FaultKind = "audit"        // marks fail, because audit.events refuses the copy
	Hook        FaultKind = "hook"         // marks fail, because OnPublished returns an error
	LockedEvent FaultKind = "locked_event" // a mark waits for a row lock
	Fetches     FaultKind = "fetches"
	PoolFull    FaultKind = "pool_full"
	NoSession   FaultKind = "no_session"
	Stalled     FaultKind = "stalled"     // the reader of a pipe takes nothing
	Unannounced FaultKind = "unannounced" // publishers do not notify
	Polling     FaultKind = "polling"     // notifications do not arrive
	Clock       FaultKind = "clock"
)

// Fault is the most severe thing that is wrong with a worker. The zero value means that it works.
type Fault struct {
	Kind FaultKind `json:"kind"`
	// Reason is one line. It quotes no event, because an erasure does not reach the reports.
	Reason   string `json:"reason"`
	SQLState string `json:"sqlstate,omitzero"`
	// Check is the CHECK constraint of audit.events that refuses a row.
	Check string `json:"check,omitzero"`
}

// StepError is the error of a step that joins the transaction of the marks: [Audit] or [Hook].
type StepError struct {
	Step FaultKind
	Err  error
}

func (e *StepError) Error() string { return e.Err.Error() }
func (e *StepError) Unwrap() error { return e.Err }

const (
	checkViolation = "23514"
	seeLog         = "the error can quote an event, so only the worker's log and /readyz show it"
)

// FaultOf describes an error of a worker. It refines [Marks] if the error says more.
func FaultOf(kind FaultKind, err error) Fault {
	fault := Fault{Kind: kind, Reason: errtext.Line(err)}
	if step, ok := errors.AsType[*StepError](err); ok {
		fault.Kind = step.Step
	}
	if errors.Is(err, pgsession.ErrEventLocked) {
		fault.Kind = LockedEvent
	}
	if fault.Kind == Hook {
		fault.Reason = seeLog
	}
	answer, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return fault
	}
	// PostgreSQL puts values into an error's detail. Only the messages of data exceptions (class
	// 22) and of RAISE contain values too.
	message := errtext.OneLine(answer.Message)
	if strings.HasPrefix(answer.Code, "22") || strings.HasPrefix(answer.Code, "P0") || answer.Routine == "exec_stmt_raise" {
		message = seeLog
	}
	fault.SQLState = answer.Code
	fault.Reason = fmt.Sprintf("%s (SQLSTATE %s)", message, answer.Code)
	if answer.Code == checkViolation && answer.SchemaName == "audit" && answer.TableName == "events" {
		fault.Check = answer.ConstraintName
	}
	return fault
}
