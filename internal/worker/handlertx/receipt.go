package handlertx

import (
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/publish"
)

// ErrAlreadyDelivered is outbox.ErrAlreadyDelivered.
var ErrAlreadyDelivered = errors.New("an earlier transaction has handled the event")

// These errors name mistakes in the use of [Complete].
var (
	errNestedComplete = errors.New("complete: TypedTx or TypedSQLTx has already recorded this delivery; remove the call of Complete, or the nested handler")
	errCompletedTwice = errors.New("complete: called twice in one transaction")
	errNotCommitted   = errors.New("the handler returned nil, but the transaction or savepoint in which it called Complete was not committed")
)

// errRestarted rolls back a transaction if the database may have lost commits since the fetch. The
// event's id, by which a receipt identifies it, may then belong to another event. And the writes
// for the aggregate's earlier events may be gone, which must be repeated first. The worker fetches
// the event again if it still exists.
var errRestarted = dispatch.RetryAfter(time.Second, errors.New("complete: the server or its sequence was restarted, so the event is read again"))

// completeSQL writes receipts: the records that a subscriber has handled events. It returns the
// outbox's namespace, whether all receipts are new, the server's run (see [pgsession.Server]) with
// its start time in microseconds, the transaction's id, and the session's default isolation level.
//
// The subscriber's name is sent in hex, because the service controls the connection's encoding.
// convert_from gives it the collation "C", with which the function could use no index on names.
//
// The CASE runs before the function. Its txid_current makes a standby server fail with a read-only
// error, even if it has not replicated the event yet. db/schema explains the first three settings.
// The fourth lowers the idle timeout to $5 milliseconds, where 0 means none. Without it, a frozen
// process would keep the receipt locked, and block the replica that takes over. The others end a
// statement that the call has given up: see timeouts.go.
var completeSQL = `
SELECT c.namespace::text, c.first, (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
    ` + pgsession.RecoveredSQL + `, txid_current(), current_setting('default_transaction_isolation')
FROM events.outbox_complete(
    CASE WHEN txid_current() IS NOT NULL
          AND set_config('outbox.registration', $3::text, true) IS NOT NULL
          AND set_config('outbox.event_ids', $1::text, true) IS NOT NULL
          AND set_config('outbox.occurred_at', $4::text, true) IS NOT NULL
          AND ` + lowerSQL("idle_in_transaction_session_timeout", "$5::text::bigint") + `
          AND ` + limitStatementsSQL("$6::text::bigint") + `
          AND set_config(` + pgsession.ClientCheck + `, true) IS NOT NULL
         THEN NULL::bigint END,
    convert_from(decode($2::text, 'hex'), 'UTF8') COLLATE "default") c`

// completeArgs returns the arguments of [completeSQL] for a context that [openCompletion] accepts.
// limit is the timeout of the transaction's statements, or 0 to keep that of the service.
func completeArgs(ctx context.Context, limit time.Duration, events ...*event.Event) []any {
	var ids, times []string
	for _, e := range events {
		ids = append(ids, fmt.Sprint(e.ID))
		times = append(times, fmt.Sprint(e.OccurredAt.UnixMicro()))
	}
	completion := dispatch.CompletionOf(ctx)
	var idle time.Duration
	if completion.Timeout > 0 {
		idle = min(completion.Timeout, maxTimeout) + idleMargin
	}
	subscriber := hex.EncodeToString([]byte(subscriberOf(ctx)))
	return []any{strings.Join(ids, ","), subscriber, groups.Registration(ctx), strings.Join(times, ","), milliseconds(idle), milliseconds(limit)}
}

// subscriberOf returns the stored name of the subscriber, for a context that [openCompletion]
// accepts.
func subscriberOf(ctx context.Context) string {
	return groups.Stored(groups.From(ctx), dispatch.CompletionOf(ctx).Subscriber)
}

// managedKey is the context key of the Completion that a running [handler] takes care of.
type managedKey struct{}

// openCompletion returns the Completion of the handler call, if the caller may complete it.
func openCompletion(ctx context.Context) (*dispatch.Completion, error) {
	completion := dispatch.CompletionOf(ctx)
	_, hasEvent := event.FromContext(ctx)
	if completion == nil || !hasEvent {
		return nil, errors.New("complete: the context does not come from a handler that was subscribed with outbox.Transactional")
	}
	if ctx.Value(managedKey{}) == completion {
		return nil, errNestedComplete
	}
	return completion, nil
}

// Complete implements outbox.Complete.
func Complete(ctx context.Context, query publish.Query) error {
	completion, err := openCompletion(ctx)
	if err != nil {
		return err
	}
	e, _ := event.FromContext(ctx)
	// Only the handler gives its own transaction up, and its late commit is a success.
	r, err := readReceipt(ctx, query(ctx, completeSQL, completeArgs(ctx, 0, e)...))
	switch {
	case err == nil:
		completion.Unconfirmed = r.txID
	case !errors.Is(err, ErrAlreadyDelivered):
		return err
	case r.txID == completion.Unconfirmed: // The transaction has found its own receipt.
		return errCompletedTwice
	default:
		completion.Unconfirmed = 0
	}
	completion.Done = true
	return err
}

// Confirm fails unless the receipt of [Complete] is committed. subscriber is the stored name. The
// retry costs no attempt if a query fails, or if the server may have lost the commit.
func Confirm(ctx context.Context, pool pgsession.Pool, subscriber string, e *event.Event) error {
	queries := eventsdb.New(pgsession.Statements(pool))
	_, err := queries.HasReceipt(ctx, eventsdb.HasReceiptParams{ID: e.ID, Subscriber: subscriber})
	if err == nil {
		return nil
	}
	var run eventsdb.ServerRunRow
	if errors.Is(err, pgx.ErrNoRows) {
		run, err = queries.ServerRun(ctx)
	}
	switch {
	case err != nil:
		return dispatch.RetryAfter(freeRetryDelay, fmt.Errorf("check that the handler has committed: %w", err))
	case pgsession.ServerChanged(ctx, pgsession.Server{Started: run.ServerStarted.Time, Recovered: run.ServerRecovered}):
		return errRestarted
	}
	return errNotCommitted
}

// receipt is what a caller needs of the result of [completeSQL].
type receipt struct {
	txID             int64
	defaultIsolation string
}

// readReceipt checks the result of [completeSQL] against the event in ctx. It returns the receipt
// also with [ErrAlreadyDelivered].
func readReceipt(ctx context.Context, row pgx.Row) (r receipt, err error) {
	e, _ := event.FromContext(ctx)
	var namespace uuid.UUID
	var isFirstDelivery sql.NullBool    // NULL if the id belongs to another event
	var serverStart, txID sql.NullInt64 // These also take the text of a service's own codec.
	var server pgsession.Server
	err = row.Scan(&namespace, &isFirstDelivery, &serverStart, &server.Recovered, &txID, &r.defaultIsolation)
	r.txID = txID.Int64
	if errtext.SQLState(err) == errtext.InsufficientPrivilege { // The role can be one tenant's.
		err = dispatch.PerhapsUnavailable(err)
	}
	if err != nil {
		return r, publish.Explain("complete", "EXECUTE on function events.outbox_complete", err)
	}
	// There is no namespace if events.outbox_meta was emptied. The event's time still identifies
	// the event.
	firstID := e.Metadata.Renumbered.FirstID(e.ID)
	if namespace != uuid.Nil && event.PublicID(namespace, firstID, e.OccurredAt) != e.PublicID {
		return r, errors.New("complete: the transaction is not in the database that the event comes from")
	}

	server.Started = time.UnixMicro(serverStart.Int64)
	if !isFirstDelivery.Valid || pgsession.ServerChanged(ctx, server) {
		return r, errRestarted
	}

	if !isFirstDelivery.Bool {
		return r, ErrAlreadyDelivered
	}
	return r, nil
}
