package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// durableSQL is receiveSQL for a transaction of the inbox's own. The sender forgets an event that
// is acknowledged, so the commit waits for fsync even where the default is not to wait.
const durableSQL = receiveSQL + `
WHERE CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END`

// convertSQL converts the values of an event as receiveSQL does, but touches no table.
const convertSQL = `
SELECT convert_from(decode($1::text, 'base64'), 'UTF8') || jsonb_typeof(convert_from(decode($2::text, 'base64'), 'UTF8')::jsonb) IS NULL`

// unconvertible are the only errors of the server by which an event is refused for good, and only
// if convertSQL has them. An INSERT can have the same codes for the state of the server, or from a
// trigger.
var unconvertible = []string{
	"22P05", // untranslatable_character: the database's encoding lacks a character
	"0A000", // feature_not_supported: a \u escape in a database with the encoding SQL_ASCII
	"54000", // program_limit_exceeded: too large for jsonb
	"54001", // statement_too_complex: nested too deeply for max_stack_depth
}

// repeatable are the errors that the isolation level and the timeouts of a user's pool can cause.
var repeatable = []string{
	"40001", // serialization_failure: another receiver has just stored one of the events
	"57014", // query_canceled: statement_timeout
	"55P03", // lock_not_available: lock_timeout
}

// commit stores events in one transaction, and notes failures in their deliveries. It halves a
// batch to find an event that the database does not take, so that other senders are not held up.
// It returns the first failure that is not for good.
func (i *Inbox) commit(ctx context.Context, batch []entry) error {
	// No event may overtake an earlier one of its delivery that has to come again.
	batch = slices.DeleteFunc(slices.Clone(batch), func(e entry) bool { return e.of.failed != nil })
	err := i.insert(ctx, batch)
	switch {
	case err == nil:
		return nil
	case !mayDependOnRows(err):
	case len(batch) > 1:
		half := len(batch) / 2
		return cmp.Or(i.commit(ctx, batch[:half]), i.commit(ctx, batch[half:]))
	case i.cannotConvert(ctx, batch[0].row, err):
		batch[0].of.refused[batch[0].at] = err
		return nil
	default:
		err = fmt.Errorf("event %.100q from %.100q: %w", batch[0].row.id, batch[0].row.source, err)
	}
	for _, e := range batch {
		e.of.failed = err
	}
	return err
}

// insert runs one statement. It first tries with the pool's own settings, which takes one round
// trip and no planning. If they may have made it fail, it tries once more with ours.
func (i *Inbox) insert(ctx context.Context, batch []entry) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	rows := make([]*row, len(batch))
	for n, e := range batch {
		rows[n] = e.row
	}
	_, err := store(ctx, i.db, durableSQL, rows)
	if slices.Contains(repeatable, errtext.SQLState(err)) || errtext.LostStatement(err) {
		_, err = store(ctx, i.again, durableSQL, rows)
	}
	return err
}

// mayDependOnRows reports whether a statement with other rows might succeed. A trigger can raise
// any code, so only the classes of connection, transaction, resources, locks and shutdown say no.
func mayDependOnRows(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	code := errtext.SQLState(err)
	return !connecting && len(code) == 5 && !slices.Contains([]string{"08", "25", "40", "53", "55", "57", "58"}, code[:2])
}

// cannotConvert reports whether the values of an event alone have caused the error of its INSERT.
func (i *Inbox) cannotConvert(ctx context.Context, r *row, cause error) bool {
	code := errtext.SQLState(cause)
	if !slices.Contains(unconvertible, code) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := i.again(ctx, convertSQL, encode(r.aggregateType+r.eventType), encode(r.payload)).Scan(new(bool))
	return errtext.SQLState(err) == code
}
