package errtext

import (
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

// quotedBytes matches a character as the errors of encodings quote it.
var quotedBytes = regexp.MustCompile(`( 0x[0-9a-f]{2})+`)

// WithoutValues returns the error of a statement that writes events, without any value of theirs in
// its text. errors.As still finds the driver's error.
//
// A data exception (class 22) quotes the value, for example if an index or a constraint casts a
// member of the payload. Other errors have the row only in their detail, which drivers do not
// print. The message of a RAISE is its author's, and stays.
func WithoutValues(err error) error {
	state := SQLState(err)
	if !strings.HasPrefix(state, "22") || state == SequenceExhausted || routine(err) == "exec_stmt_raise" {
		return err
	}
	if state == UntranslatableCharacter || state == CharacterNotInRepertoire {
		return sanitise.Redacted(quotedBytes.ReplaceAllString(err.Error(), " "+sanitise.Hidden), err)
	}
	return sanitise.Redacted("the database rejected a value, which its own log shows (SQLSTATE "+state+")", err)
}

// routine returns the server's function that has reported err, for the drivers of [SQLState].
func routine(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Routine
	}
	var pq interface{ Get(code byte) string }
	if errors.As(err, &pq) {
		return pq.Get('R')
	}
	var bun interface{ Field(code byte) string }
	if errors.As(err, &bun) {
		return bun.Field('R')
	}
	return ""
}
