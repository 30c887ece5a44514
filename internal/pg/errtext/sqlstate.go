package errtext

import "errors"

// The SQLSTATE codes that callers test for. The names follow the appendix "PostgreSQL Error Codes"
// of the PostgreSQL manual.
const (
	ProtocolViolation            = "08P01"
	FeatureNotSupported          = "0A000"
	SequenceExhausted            = "2200H"
	DivisionByZero               = "22012"
	CharacterNotInRepertoire     = "22021"
	InvalidParameterValue        = "22023"
	UntranslatableCharacter      = "22P05"
	NotNullViolation             = "23502"
	UniqueViolation              = "23505"
	CheckViolation               = "23514"
	ReadOnlyTransaction          = "25006"
	InFailedTransaction          = "25P02"
	IdleInTransactionTimeout     = "25P03"
	TransactionTimeout           = "25P04"
	InvalidStatementName         = "26000"
	InvalidAuthorization         = "28000"
	InvalidPassword              = "28P01"
	InvalidCatalogName           = "3D000"
	InvalidSchemaName            = "3F000"
	SerializationFailure         = "40001"
	DeadlockDetected             = "40P01"
	InsufficientPrivilege        = "42501"
	Fenced                       = "55X01" // raised by events.outbox_fence
	UndefinedColumn              = "42703"
	UndefinedObject              = "42704"
	DatatypeMismatch             = "42804"
	WrongObjectType              = "42809"
	UndefinedFunction            = "42883"
	UndefinedTable               = "42P01"
	UndefinedParameter           = "42P02"
	DuplicateFunction            = "42723"
	DuplicatePreparedStatement   = "42P05"
	DuplicateTable               = "42P07"
	OutOfMemory                  = "53200"
	TooManyConnections           = "53300"
	ProgramLimitExceeded         = "54000"
	StatementTooComplex          = "54001"
	ObjectNotInPrerequisiteState = "55000"
	ObjectInUse                  = "55006"
	LockNotAvailable             = "55P03"
	QueryCanceled                = "57014"
	CannotConnectNow             = "57P03"
)

// SQLState returns the SQLSTATE of a server error from pgx, lib/pq or Bun's driver, or "" for any
// other error.
func SQLState(err error) string {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState()
	}
	var fields interface{ Field(code byte) string }
	if errors.As(err, &fields) {
		return fields.Field('C')
	}
	return ""
}
