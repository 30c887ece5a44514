package console

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// actOnEvents retries, resends, dead-letters ("pass"), withdraws or discards the deliveries that a
// form lists. A confirmation page posts them in "part" fields, while a button on an event's page
// posts the event's "id".
func (c *Console) actOnEvents(ctx context.Context, s submission) (actionResult, error) {
	parts, err := decodeParts(s.form["part"])
	if err != nil {
		return actionResult{}, errInvalidForm
	}
	if id := s.form.Get("id"); id != "" {
		parts, err = c.partsByID(ctx, s.verb, []string{id}, s.subscriber)
		if err != nil {
			return actionResult{}, err
		}
		parts, err = keepShown(parts, s.form)
		if err != nil || len(parts) == 0 {
			return actionResult{}, cmp.Or[error](err, errChanged)
		}
	}
	if len(parts) == 0 {
		return actionResult{}, &pageError{http.StatusBadRequest, "No event is selected", nothingChanged}
	}
	if err := c.checkWithdrawn(ctx, s.form, parts); err != nil {
		return actionResult{}, err
	}

	result := actionResult{events: len(parts)}
	switch s.verb {
	case inspect.VerbRetry:
		result.next, err = c.retry(ctx, s, parts)
	case inspect.VerbResend:
		result.events = len(states.EventIDs(parts))
		result.next, err = c.resend(ctx, s, parts)
	case inspect.VerbPass:
		result.next, err = c.pass(ctx, s, parts)
	case verbWithdraw:
		result.next, err = c.withdraw(ctx, s, parts)
	case inspect.VerbDiscard:
		result.next, err = c.discard(ctx, s, parts)
	}
	return result, err
}

func (c *Console) retry(ctx context.Context, s submission, parts []states.Part) (next string, err error) {
	retried, err := actions.Retry(ctx, c.cfg.DB, parts, s.order)
	if err != nil {
		return "", explainInterruption(err, retried.Parts)
	}
	if retried.Parts == 0 && retried.Unclaimed > 0 {
		return "", &pageError{
			status: http.StatusConflict,
			title:  "Nobody subscribes to this type",
			text:   nothingChanged + " A worker that subscribes to it delivers the event when it starts.",
		}
	}
	return pageAfter(parts, retried.Parts, progressLink(retried.Action, s.subscriber))
}

func (c *Console) pass(ctx context.Context, s submission, parts []states.Part) (next string, err error) {
	passed, err := actions.Pass(ctx, c.cfg.DB, parts, s.order)
	if err != nil {
		return "", explainInterruption(err, passed.Parts)
	}
	return pageAfter(parts, passed.Parts, withdrawalLink(passed, s.form))
}

func (c *Console) discard(ctx context.Context, s submission, parts []states.Part) (next string, err error) {
	if err := s.checkTypedEvents(parts); err != nil {
		return "", err
	}
	deleted, err := actions.Discard(pgsession.WithOwnCallbacks(ctx), c.cfg.DB, parts, admin.CopyTable(admin.Discarded), s.order)
	if err != nil {
		return "", explainInterruption(err, deleted)
	}
	if deleted == 0 {
		return "", errChanged
	}
	return deadLettersLink(s.form) + "&discarded=" + strconv.Itoa(deleted), nil
}

// explainInterruption converts err to a [pageError] if the action had already changed deliveries.
func explainInterruption(err error, changed int) error {
	if changed == 0 {
		return err
	}
	return interruption(err, changed)
}

func interruption(err error, changed int) *pageError {
	text := "It had changed " + words.Quantity(int64(changed), "delivery") + ". Start a new action for the rest. " +
		"The cause was: " + errtext.OneLine(err.Error())
	return &pageError{http.StatusServiceUnavailable, "The action was interrupted", text}
}

// pageAfter returns the URL to show after an action: the event's page if parts belong to a single
// event, and summary otherwise. It returns [errChanged] if the action changed no delivery.
func pageAfter(parts []states.Part, changed int, summary string) (string, error) {
	switch {
	case changed == 0:
		return "", errChanged
	case len(states.EventIDs(parts)) == 1:
		return eventLink(parts[0].Event), nil
	}
	return summary, nil
}
