package inbox

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// durableSQL is receiveSQL for a transaction that the inbox commits itself. The sender never
// resends an acknowledged event, so the commit must wait for fsync even if synchronous_commit is
// off by default.
const durableSQL = receiveSQL + `
WHERE CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END`

// convertSQL converts the values of an event as receiveSQL does, but touches no table.
const convertSQL = `
SELECT convert_from(decode($1::text, 'base64'), 'UTF8') || jsonb_typeof(convert_from(decode($2::text, 'base64'), 'UTF8')::jsonb) IS NULL`

// conversionErrorCodes are the only SQLSTATEs for which an event is refused permanently, and only
// if convertSQL reproduces the error. The INSERT alone proves nothing, because a trigger or the
// state of the server can cause the same codes.
var conversionErrorCodes = []string{
	errtext.UntranslatableCharacter, // a character that the database's encoding cannot represent
	errtext.FeatureNotSupported,     // a \u escape in a database with the encoding SQL_ASCII
	errtext.ProgramLimitExceeded,    // too large for jsonb
	errtext.StatementTooComplex,     // nested too deeply for max_stack_depth
}

// poolSettingErrorCodes are the SQLSTATEs that the isolation level and the timeouts of the
// service's pool can cause.
var poolSettingErrorCodes = []string{
	errtext.SerializationFailure, // another inbox has just stored one of the events
	errtext.QueryCanceled,        // statement_timeout
	errtext.LockNotAvailable,     // lock_timeout
}

// serverErrorClasses are the SQLSTATE classes that do not depend on the inserted rows.
var serverErrorClasses = []string{
	"08", // connection exception
	"25", // invalid transaction state
	"40", // transaction rollback
	"53", // insufficient resources
	"55", // object not in prerequisite state, such as a lock timeout
	"57", // operator intervention, such as a shutdown
	"58", // system error
}

// commit stores a batch in one transaction, and records failures in the entries' submissions. If
// the database rejects the batch, commit bisects it to find the offending event, so that one sender
// cannot block the others. It returns the first failure that is not permanent.
func (i *Inbox) commit(ctx context.Context, batch []entry) error {
	// Skip submissions that have already failed. Their sender will retry, and a later event must
	// not overtake the failed one.
	batch = slices.DeleteFunc(slices.Clone(batch), func(e entry) bool { return e.submission.err != nil })
	err := i.insert(ctx, batch)
	switch {
	case err == nil:
		return nil
	case !mayDependOnRows(err):
	// Bisecting would not help, so the whole batch fails.
	case len(batch) > 1:
		half := len(batch) / 2
		firstErr := i.commit(ctx, batch[:half])
		secondErr := i.commit(ctx, batch[half:])
		return cmp.Or(firstErr, secondErr)
	case i.cannotConvert(ctx, batch[0].row, err):
		batch[0].submission.refused[batch[0].index] = err
		return nil
	default:
		err = fmt.Errorf("event %.100q from %.100q: %w", batch[0].row.id, batch[0].row.source, err)
	}
	for _, e := range batch {
		e.submission.err = err
	}
	return err
}

// insert stores a batch with one statement. It first uses the pool's own settings, which takes one
// round trip and no planning. If those settings may have caused a failure, it retries once through
// fallbackDB.
func (i *Inbox) insert(ctx context.Context, batch []entry) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	rows := make([]*row, len(batch))
	for n, e := range batch {
		rows[n] = e.row
	}
	_, err := insertRows(ctx, i.db, durableSQL, rows)
	if slices.Contains(poolSettingErrorCodes, errtext.SQLState(err)) || errtext.LostStatement(err) {
		_, err = insertRows(ctx, i.fallbackDB, durableSQL, rows)
	}
	return err
}

// mayDependOnRows reports whether the same statement might succeed with other rows. A trigger can
// raise any SQLSTATE, so that is assumed for every code outside serverErrorClasses.
func mayDependOnRows(err error) bool {
	code := errtext.SQLState(err)
	return !errtext.LoginFailed(err) && len(code) == 5 && !slices.Contains(serverErrorClasses, code[:2])
}

// cannotConvert reports whether the values of r are the sole reason for cause, the error of its
// INSERT. A retry can then never succeed.
func (i *Inbox) cannotConvert(ctx context.Context, r *row, cause error) bool {
	code := errtext.SQLState(cause)
	if !slices.Contains(conversionErrorCodes, code) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := i.fallbackDB(ctx, convertSQL, encodeBase64(r.aggregateType+r.eventType), encodeBase64(r.payload)).Scan(new(bool))
	return errtext.SQLState(err) == code
}
