package handlertx

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// A server process that is in a statement does not notice a closed socket, and a cancel request
// can arrive late or at the wrong process of a pooler. So the server gets timeouts of its own for
// each transaction. They expire after the call's, so a handler never sees them while it could still
// commit.

const (
	// idleMargin and statementMargin let the call's timeout expire before the server's.
	idleMargin      = time.Second
	statementMargin = 25 * time.Millisecond
	// maxTimeout, with either margin, is the longest timeout that the server accepts.
	maxTimeout = math.MaxInt32*time.Millisecond - idleMargin
)

// lowerSQL returns a true condition that lowers a timeout until the end of the transaction. ms is
// an SQL expression for the milliseconds. With 0, the timeout stays as it is.
func lowerSQL(setting, ms string) string {
	return fmt.Sprintf(`set_config('%[1]s', COALESCE(LEAST(NULLIF(%[2]s, 0),
    NULLIF(date_part('epoch', current_setting('%[1]s')::interval) * 1000, 0)::bigint), 0)::text, true) IS NOT NULL`, setting, ms)
}

// limitStatementsSQL is [lowerSQL] for all that a transaction runs. Unlike statement_timeout,
// lock_timeout also covers the statement that sets it, and the deferred checks at COMMIT.
func limitStatementsSQL(ms string) string {
	return lowerSQL("statement_timeout", ms) + " AND " + lowerSQL("lock_timeout", ms)
}

// statementLimit returns how long a statement that begins now may run, or 0 without a deadline.
func statementLimit(ctx context.Context) time.Duration {
	deadline, limited := ctx.Deadline()
	if !limited {
		return 0
	}
	return min(max(0, time.Until(deadline)), maxTimeout) + statementMargin
}

// timedOutOnServer reports whether lock_timeout or statement_timeout has ended a statement. That
// error arrives before the call's timeout is noticed if this process stalls for longer than
// statementMargin, or if the service has set a shorter timeout.
func timedOutOnServer(err error) bool {
	state := errtext.SQLState(err)
	return state == errtext.LockNotAvailable || state == errtext.QueryCanceled
}

// milliseconds formats d as the value of a server's timeout.
func milliseconds(d time.Duration) string {
	return strconv.FormatInt(d.Milliseconds(), 10)
}
