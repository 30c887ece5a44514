package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// refusal is an error of the visitor's, or one that says what to do.
type refusal struct {
	status      int
	title, text string
}

func (e *refusal) Error() string { return e.title + ": " + e.text }

// fail shows what went wrong.
func (c *Console) fail(w http.ResponseWriter, r *http.Request, err error) {
	cause := context.Cause(r.Context())
	if cause != nil && cause != r.Context().Err() { // watchDatabase has ended the page.
		err = cause
	}
	lock, locked := admin.ProblemOf(err)
	if locked {
		c.showLock(w, r, lock)
		return
	}
	refused, ok := errors.AsType[*refusal](err)
	switch {
	case errors.Is(cause, context.Canceled):
		return // nobody is there to read it
	case ok:
	case errors.Is(err, admin.ErrNotFound):
		refused = &refusal{http.StatusNotFound, "There is no such event", "It may have been archived or discarded."}
	case errors.Is(err, admin.ErrNoAction):
		refused = &refusal{http.StatusNotFound, "There is no such action", ""}
	default:
		refused = c.explainFailure(r, err)
	}
	p := &messagePage{frame: frame{Title: refused.title}, Text: refused.text}
	p.Root = strings.Repeat("../", strings.Count(strings.TrimPrefix(r.URL.EscapedPath(), "/"), "/"))
	if refused.status == http.StatusServiceUnavailable && r.Method == http.MethodGet {
		p.Every = 5 // until the database is back
	}
	_ = c.render(w, "message", refused.status, p)
}

// explainFailure logs a failure of the database, and says whether a full pool or a connection
// limit has caused it.
func (c *Console) explainFailure(r *http.Request, err error) *refusal {
	title := "The database does not answer as it should"
	switch errtext.SQLState(err) {
	case errtext.TooManyConnections:
		title = "The database has no connection left"
		err = fmt.Errorf("%w: %s", err, incident.NoConnectionAdvice)
	case errtext.ReadOnlyTransaction:
		title = "The database is read-only, or a standby"
	case errtext.InsufficientPrivilege:
		title = "The console's role is missing a privilege"
		err = fmt.Errorf("%w: docs/roles.md has the grants of a viewer and of an operator", err)
	case errtext.LockNotAvailable:
		title = "Another session holds a lock"
	}
	if errors.Is(err, context.DeadlineExceeded) {
		// The request's own deadline has passed. CheckPool limits its time by itself.
		if full := pgsession.CheckPool(context.WithoutCancel(r.Context()), c.cfg.DB); full != nil {
			err = full
		}
	}
	if errors.Is(err, pgsession.ErrPoolFull) {
		title = "The connection pool is full"
	}
	c.cfg.Log.Warn().Err(err).Str("page", r.URL.Path).Msg("console_failed")
	return &refusal{http.StatusServiceUnavailable, title, errtext.Line(err)}
}

// messagePage says one thing.
type messagePage struct {
	frame
	Text string
}
