package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/once"
)

const (
	// maxFormBytes limits the size of an action's form, which lists every selected event.
	maxFormBytes = 8 << 20
	// actionTimeout limits one action, which continues even if the client disconnects.
	actionTimeout = 5 * time.Minute
)

const nothingChanged = "Nothing was changed."

var (
	errReadOnly = &pageError{
		status: http.StatusForbidden,
		title:  "This console is read-only",
		text:   nothingChanged + " To enable actions, add the flag `--console-actions`, or set Config.Actions.",
	}
	errCrossOrigin = &pageError{
		status: http.StatusForbidden,
		title:  "This request came from another site",
		text:   nothingChanged + " If it came from this page, a proxy is rewriting the Host header: configure it to forward the original.",
	}
	// errFormLost answers a login that has intercepted a form, and then redirects to its target.
	errFormLost = &pageError{
		status: http.StatusBadRequest,
		title:  "The form did not arrive",
		text:   nothingChanged + " If you had to log in again, go back and repeat the action.",
	}
	errInvalidForm = &pageError{http.StatusBadRequest, "The form cannot be read", nothingChanged}
	errUnknownVerb = &pageError{http.StatusBadRequest, "There is no such action", nothingChanged}
	errChanged     = &pageError{http.StatusConflict, "The state has changed in the meantime", nothingChanged}
)

// submission is a posted form that requests an action.
type submission struct {
	verb       inspect.Verb
	subscriber string        // empty for all subscribers
	order      actions.Order // the audit record: the user, and how the events were chosen
	actionID   uuid.UUID     // random if the form has none, as in a script's request
	form       url.Values
}

// checkTyped rejects the action unless the operator confirmed it by typing the number of events.
func (s submission) checkTyped(count string) error {
	if s.form.Get("typed") != count {
		return &pageError{
			status: http.StatusBadRequest,
			title:  "The number does not match",
			text:   nothingChanged + " Go back, and type " + count + ".",
		}
	}
	return nil
}

// checkTypedEvents is [submission.checkTyped] for the events of parts. One event needs no typing.
func (s submission) checkTypedEvents(parts []states.Part) error {
	if count := len(states.EventIDs(parts)); count > 1 {
		return s.checkTyped(strconv.Itoa(count))
	}
	return nil
}

// actionResult tells [Console.act] where to redirect and what to log.
type actionResult struct {
	next   string // the relative URL of the page to show
	events int    // the number of events that the action covered
}

// act runs an action, logs it, and redirects to its result.
func (c *Console) act(w http.ResponseWriter, r *http.Request) error {
	if err := c.origin.Check(r); err != nil {
		return errCrossOrigin
	}
	if !c.cfg.Actions {
		return errReadOnly
	}
	// An action can wait for running handler calls, and so outlast a service's WriteTimeout. A
	// writer that does not support deadlines keeps that timeout.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(actionTimeout + pageTimeout))
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		return errInvalidForm
	}
	if err := checkActionParams(r.PostForm, "part", shownParam); err != nil {
		return err
	}
	s := submission{
		verb:       inspect.Verb(r.PostForm.Get("do")),
		subscriber: r.PostForm.Get("subscriber"),
		order:      actions.Order{By: c.cfg.User(r), About: r.PostForm.Get("about")},
		actionID:   uuid.New(),
		form:       r.PostForm,
	}
	if s.form.Has(actionIDField) {
		formID, err := uuid.Parse(s.form.Get(actionIDField))
		if err != nil {
			return errInvalidForm
		}
		s.actionID = recordedID(formID, s.form)
	}

	// Continue even if the client disconnects: a half-applied action would be hard to understand.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTimeout)
	defer cancel()
	defer c.overview.expire()
	result, err := c.performOnce(ctx, s)

	line := c.cfg.Log.Info()
	if err != nil {
		line = c.cfg.Log.Warn().Err(err)
	}
	line.Str("action", string(s.verb)).Str("by", s.order.By).Str("about", s.order.About).
		Int("events", result.events).Str("subscriber", s.subscriber).Msg("console_action")
	if errors.Is(err, once.ErrRepeated) {
		return c.showRepeated(ctx, w, http.StatusConflict, s.actionID, s.form)
	}
	if err != nil {
		return explainUnknownSubscriber(err)
	}
	return redirect(w, result.next)
}

func (c *Console) perform(ctx context.Context, s submission) (actionResult, error) {
	switch s.verb {
	case inspect.VerbRetry, inspect.VerbResend, inspect.VerbPass, inspect.VerbDiscard, verbWithdraw:
		return c.actOnEvents(ctx, s)
	case inspect.VerbPause, inspect.VerbResume:
		return c.setPaused(ctx, s)
	case inspect.VerbReplay:
		return c.replay(ctx, s)
	case inspect.VerbCancel:
		return c.cancelScheduled(ctx, s)
	}
	return actionResult{}, errUnknownVerb
}

// checkText rejects parameters that are not valid PostgreSQL text.
func checkText(parameters url.Values) error {
	for name, texts := range parameters {
		for _, text := range texts {
			if !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
				return &pageError{
					status: http.StatusBadRequest,
					title:  "Invalid text",
					text:   fmt.Sprintf("The parameter %q has a NUL byte or is not UTF-8.", name),
				}
			}
		}
	}
	return nil
}

// explainUnknownSubscriber converts an [inspect.UnknownSubscriberError] to a [pageError]. It
// returns other errors unchanged.
func explainUnknownSubscriber(err error) error {
	if unknown, ok := errors.AsType[*inspect.UnknownSubscriberError](err); ok {
		return &pageError{http.StatusNotFound, "There is no such subscriber", unknown.Error()}
	}
	return err
}
