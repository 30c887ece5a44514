package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// confirmCancel fills in the confirmation for cancelling a scheduled event.
func (c *Console) confirmCancel(ctx context.Context, v url.Values, p *confirmPage) error {
	e, _, err := inspect.ShowScheduled(ctx, c.cfg.DB, v.Get("key"), false)
	if err != nil {
		return explainScheduled(err)
	}
	p.Section = "Scheduled"
	p.Question = "Cancel the scheduled " + e.EventType + "?"
	p.Lead = "It has the key “" + e.Key + "”, belongs to " + e.Aggregate() + ", and is due on " + e.DueAt.Format(dateAndTime) + "."
	p.Effects = []string{
		"The event is deleted, and no subscriber gets it. No copy is kept.",
		"If it is enqueued or rescheduled before you confirm, nothing is changed.",
	}
	p.Button = "Cancel the event"
	p.Danger = true
	p.Back = scheduledLink(e.Key)
	p.BackText = "Keep it"
	p.CLICommand = "outbox scheduled cancel " + words.ShellArgument(e.Key)
	p.Form.Set("key", url.QueryEscape(e.Key)) // A browser would rewrite line breaks in a plain key.
	p.Form.Set("scheduled-at", e.ScheduledAt.Format(time.RFC3339Nano))
	p.Form.Set("about", e.EventType+", due "+e.DueAt.Format(time.RFC3339))
	return nil
}

// cancelScheduled deletes the scheduled event that the confirmation has shown.
func (c *Console) cancelScheduled(ctx context.Context, s submission) (actionResult, error) {
	key, err := url.QueryUnescape(s.form.Get("key"))
	if err != nil {
		return actionResult{}, errInvalidForm
	}
	if err := checkText(url.Values{"key": {key}}); err != nil {
		return actionResult{}, err
	}
	scheduledAt, err := time.Parse(time.RFC3339Nano, s.form.Get("scheduled-at"))
	if err != nil {
		return actionResult{}, errInvalidForm
	}

	err = actions.CancelScheduledEvent(ctx, c.cfg.DB, key, scheduledAt, s.order)
	switch {
	case errors.Is(err, inspect.ErrNotScheduled):
		err = &pageError{
			status: http.StatusConflict,
			title:  "The event is no longer scheduled",
			text:   nothingChanged + " It was enqueued meanwhile, or someone else has cancelled it.",
		}
	case errors.Is(err, inspect.ErrRescheduled):
		err = &pageError{
			status: http.StatusConflict,
			title:  "The event was rescheduled meanwhile",
			text:   nothingChanged + " Open its key again to see the event that is scheduled now.",
		}
	case errtext.SQLState(err) == errtext.LockNotAvailable:
		err = &pageError{
			status: http.StatusConflict,
			title:  "The event is locked",
			text:   nothingChanged + " An open transaction is changing it. Try again when that has ended.",
		}
	}
	return actionResult{next: "scheduled?cancelled", events: 1}, err
}
