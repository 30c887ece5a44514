// Package pagesize reduces the number of rows that a paged statement processes after a timeout, and
// raises it again after successes. Otherwise a page that is too large for a slow server, or for a
// role's statement_timeout, would fail forever.
package pagesize

import (
	"context"
	"errors"

	"github.com/outbox/outbox/internal/pg/errtext"
)

const (
	// shrinkBy divides the page size after a timeout. It is large, because every attempt that is
	// still too big wastes another full timeout.
	shrinkBy = 4
	// growAfter is how many full pages in a row must succeed before the size doubles.
	growAfter = 16
)

// Limit is the adaptive page size of one kind of statement. The zero value imposes no limit. A
// Limit is not safe for concurrent use.
type Limit struct {
	limit     int // the current limit, or 0 if no statement has timed out
	last      int // the size of the most recent page
	successes int // the number of consecutive full pages that succeeded
}

// Next returns the size of the next page, which is at most wanted. Pass the statement's result to
// [Limit.Record] afterwards.
func (l *Limit) Next(wanted int) int {
	l.last = l.Cap(wanted)
	return l.last
}

// Cap applies the current limit to wanted without starting a new page. Use it for an additional
// statement that belongs to the same page.
func (l *Limit) Cap(wanted int) int {
	if l.limit == 0 {
		return wanted
	}
	return min(wanted, l.limit)
}

// Record adjusts the limit to the result of the most recent page. It reports whether the statement
// timed out and the next page will be smaller.
func (l *Limit) Record(err error) (shrunk bool) {
	if TimedOut(err) && l.last > 0 {
		l.limit = max(1, l.last/shrinkBy)
		l.successes = 0
		return l.last > 1
	}
	if err != nil || l.limit == 0 || l.last < l.limit {
		return false
	}
	l.successes++
	if l.successes == growAfter {
		l.limit *= 2
		l.successes = 0
	}
	return false
}

// TimedOut reports whether a statement was cancelled by the server or by a context deadline. The
// server uses the same SQLSTATE for statement_timeout and for pg_cancel_backend.
func TimedOut(err error) bool {
	return errtext.SQLState(err) == errtext.QueryCanceled || errors.Is(err, context.DeadlineExceeded)
}
