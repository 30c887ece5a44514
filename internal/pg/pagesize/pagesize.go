// Package pagesize makes a statement smaller after it has timed out. Otherwise a statement that is
// too large for a slow server, or for a role's statement_timeout, would fail in the same way for
// ever.
package pagesize

import (
	"context"
	"errors"

	"github.com/outbox/outbox/internal/pg/errtext"
)

const (
	// shrinkBy is large, because each timeout costs its whole duration.
	shrinkBy = 4
	// growAfter is how many full pages in a row must succeed before the size doubles.
	growAfter = 16
)

// Limit is the page size of one kind of statement. The zero value limits nothing. It is not safe
// for concurrent use.
type Limit struct {
	most      int // 0: no statement has timed out
	last      int // the last result of Of
	successes int // of full pages in a row
}

// Of returns the size of the next page, which is at most wanted.
func (l *Limit) Of(wanted int) int {
	l.last = l.Cap(wanted)
	return l.last
}

// Cap is [Limit.Of] for a further statement that goes with the page.
func (l *Limit) Cap(wanted int) int {
	if l.most == 0 {
		return wanted
	}
	return min(wanted, l.most)
}

// Note records how the statement with the last page has ended. It reports whether the statement
// has timed out, and the next page will be smaller.
func (l *Limit) Note(err error) (shrunk bool) {
	if TimedOut(err) && l.last > 0 {
		l.most = max(1, l.last/shrinkBy)
		l.successes = 0
		return l.last > 1
	}
	if err != nil || l.most == 0 || l.last < l.most {
		return false
	}
	l.successes++
	if l.successes == growAfter {
		l.most *= 2
		l.successes = 0
	}
	return false
}

// queryCanceled is the SQLSTATE of statement_timeout, and of pg_cancel_backend.
const queryCanceled = "57014"

// TimedOut reports whether the server or the client has ended a statement that took too long.
func TimedOut(err error) bool {
	return errtext.SQLState(err) == queryCanceled || errors.Is(err, context.DeadlineExceeded)
}
