package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/outbox/outbox/admin"
)

const (
	// formLimit is the largest form, in bytes. It names each event.
	formLimit = 8 << 20
	// actionTimeout is how long an action may take. It goes on if the browser leaves.
	actionTimeout = 5 * time.Minute
)

const nothingChanged = "Nothing was changed."

var (
	errReadOnly = &refusal{
		http.StatusForbidden, "This console is read-only",
		nothingChanged + " Whoever runs it can allow actions: outbox run --console-actions, or Config.Actions.",
	}
	errCrossOrigin = &refusal{
		http.StatusForbidden, "This request came from another site",
		nothingChanged + " If it came from this page, a proxy changes the header Host: let it pass on the original.",
	}
	errInvalidForm = &refusal{http.StatusBadRequest, "The form cannot be read", nothingChanged}
	errUnknownVerb = &refusal{http.StatusBadRequest, "There is no such action", nothingChanged}
	errChanged     = &refusal{http.StatusConflict, "That has changed meanwhile", nothingChanged}
)

// submission is a form that asks for an action.
type submission struct {
	verb       admin.Verb
	subscriber string // empty: all subscribers
	order      admin.Order
	form       url.Values
}

// checkTyped refuses the action unless the operator has typed the number of its events.
func (s submission) checkTyped(count string) error {
	if s.form.Get("typed") != count {
		return &refusal{http.StatusBadRequest, "The number does not match", nothingChanged + " Go back, and type " + count + "."}
	}
	return nil
}

// actionResult is the result of an action.
type actionResult struct {
	next   string // the page to show
	events int    // how many events the action was about, for the log
}

// act runs an action, logs it, and redirects to its result.
func (c *Console) act(w http.ResponseWriter, r *http.Request) error {
	if err := c.origin.Check(r); err != nil {
		return errCrossOrigin
	}
	if !c.cfg.Actions {
		return errReadOnly
	}
	r.Body = http.MaxBytesReader(w, r.Body, formLimit)
	if err := r.ParseForm(); err != nil {
		return errInvalidForm
	}
	if err := checkText(r.PostForm); err != nil {
		return err
	}
	s := submission{
		verb:       admin.Verb(r.PostForm.Get("do")),
		subscriber: r.PostForm.Get("subscriber"),
		order:      admin.Order{By: c.cfg.User(r), About: r.PostForm.Get("about")},
		form:       r.PostForm,
	}

	// The action goes on if the browser leaves: half of it would be hard to understand.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTimeout)
	defer cancel()
	defer c.overview.forget()
	result, err := c.perform(ctx, s)

	line := c.cfg.Log.Info()
	if err != nil {
		line = c.cfg.Log.Warn().Err(err)
	}
	line.Str("action", string(s.verb)).Str("by", s.order.By).Str("about", s.order.About).
		Int("events", result.events).Str("subscriber", s.subscriber).Msg("console_action")
	if err != nil {
		return unknownSubscriber(err)
	}
	return redirect(w, result.next)
}

func (c *Console) perform(ctx context.Context, s submission) (actionResult, error) {
	switch s.verb {
	case admin.VerbRetry, admin.VerbResend, admin.VerbPass, admin.VerbDiscard:
		return c.actOnEvents(ctx, s)
	case admin.VerbPause, admin.VerbResume:
		return c.setPaused(ctx, s)
	case admin.VerbReplay:
		return c.replay(ctx, s)
	case admin.VerbCancel:
		return c.cancelScheduled(ctx, s)
	}
	return actionResult{}, errUnknownVerb
}

// checkText refuses parameters that PostgreSQL cannot take as text.
func checkText(parameters url.Values) error {
	for name, texts := range parameters {
		for _, text := range texts {
			if !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
				return &refusal{http.StatusBadRequest, "Invalid text", fmt.Sprintf("The parameter %q has a NUL byte or is not UTF-8.", name)}
			}
		}
	}
	return nil
}

// unknownSubscriber turns an [admin.UnknownSubscriberError] into a refusal. Other errors pass.
func unknownSubscriber(err error) error {
	if unknown, ok := errors.AsType[*admin.UnknownSubscriberError](err); ok {
		return &refusal{http.StatusNotFound, "There is no such subscriber", unknown.Error()}
	}
	return err
}
