package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// pageError is an error that is shown to the user as a page, with an HTTP status, a title and
// advice.
type pageError struct {
	status      int
	title, text string
}

func (e *pageError) Error() string { return e.title + ": " + e.text }

// showError renders err as an error page.
func (c *Console) showError(w http.ResponseWriter, r *http.Request, err error) {
	cause := context.Cause(r.Context())
	if cause != nil && cause != r.Context().Err() { // watchDatabase has cancelled the request.
		err = cause
	}
	lock, locked := status.ProblemOf(err)
	if locked {
		c.showLock(w, r, lock)
		return
	}

	pageErr, ok := errors.AsType[*pageError](err)
	switch {
	case errors.Is(cause, context.Canceled):
		return // The client has disconnected.
	case ok: // The error is ready to be shown.
	case errors.Is(err, inspect.ErrNotFound):
		pageErr = &pageError{
			status: http.StatusNotFound,
			title:  "There is no such event",
			text:   "It may have been archived or discarded.",
		}
	case errors.Is(err, inspect.ErrNoAction):
		pageErr = &pageError{http.StatusNotFound, "There is no such action", ""}
	default:
		pageErr = c.explainFailure(r, err)
	}

	p := &messagePage{layout: layout{Title: pageErr.title}, Text: pageErr.text}
	depth := strings.Count(strings.TrimPrefix(r.URL.EscapedPath(), "/"), "/")
	p.Root = strings.Repeat("../", depth)
	if pageErr.status == http.StatusServiceUnavailable && r.Method == http.MethodGet {
		p.RefreshSeconds = 5 // Keep refreshing until the database is back.
	}
	_ = c.render(w, "message", pageErr.status, p)
}

// explainFailure logs a database error and converts it to a [pageError]. The title names the cause
// if it is a known one, such as a full pool or a connection limit.
func (c *Console) explainFailure(r *http.Request, err error) *pageError {
	title := "Database error"
	switch errtext.SQLState(err) {
	case errtext.TooManyConnections:
		title = "The database has no connection left"
		err = fmt.Errorf("%w: %s", err, incident.NoConnectionAdvice)
	case errtext.ReadOnlyTransaction:
		title = "The database is read-only, or a standby"
	case errtext.InsufficientPrivilege:
		title = "The console's role is missing a privilege"
		err = fmt.Errorf("%w: the console needs the grants of a viewer or of an operator. %s", err, words.GrantsAdvice)
	case errtext.LockNotAvailable:
		title = "Another session holds a lock"
	}
	if errors.Is(err, context.DeadlineExceeded) {
		// The request's deadline has passed, so detach from it. CheckPool has its own timeout.
		if full := pgsession.CheckPool(context.WithoutCancel(r.Context()), c.cfg.DB, nil); full != nil {
			err = full
		}
	}
	if errors.Is(err, pgsession.ErrPoolFull) {
		title = "The connection pool is full"
	}
	c.cfg.Log.Warn().Err(err).Str("page", r.URL.Path).Msg("console_failed")
	return &pageError{http.StatusServiceUnavailable, title, errtext.Line(err)}
}

// messagePage shows a title and one paragraph of text.
type messagePage struct {
	layout
	Text string
}
