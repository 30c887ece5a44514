package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
)

// progressLink returns the URL of an action's progress page. If subscriber is not empty, the page
// shows that subscriber's errors.
func progressLink(action uuid.UUID, subscriber string) string {
	link := "action?id=" + action.String()
	if subscriber != "" {
		link += "&subscriber=" + url.QueryEscape(subscriber)
	}
	return link
}

// showAction shows the progress of a retry or a resend.
func (c *Console) showAction(w http.ResponseWriter, r *http.Request) error {
	id, err := uuid.Parse(r.URL.Query().Get("id"))
	if err != nil {
		return inspect.ErrNoAction
	}
	progress, err := inspect.Follow(r.Context(), c.cfg.DB, id)
	if err != nil {
		return err
	}

	p := &confirmPage{
		layout:   layout{Section: "Events", Now: time.Now().UTC()},
		Progress: &progress,
		Back:     ".",
		BackText: "Back to the overview",
	}
	p.Question = progressTitle(progress)
	p.Title = p.Question
	p.Lead = "Started at " + words.Clock(progress.At, p.Now) + " by " + progress.By + "."
	if progress.Left > 0 {
		p.RefreshSeconds = 1
		p.Lead += " It continues if you leave this page."
		if err := c.explainWait(r.Context(), id, p); err != nil {
			return err
		}
	}
	p.ListTitle = "Failed again"
	for _, e := range progress.FailedEvents {
		p.Samples = append(p.Samples, sampleOf(e, r.URL.Query().Get("subscriber")))
	}
	if more := progress.Failed - int64(len(p.Samples)); more > 0 {
		p.More = words.Count(more) + " more"
	}
	return c.render(w, "confirm", http.StatusOK, p)
}

// explainWait names the pauses that delay the deliveries of an action.
func (c *Console) explainWait(ctx context.Context, action uuid.UUID, p *confirmPage) (err error) {
	p.Pauses, err = status.ReceiverPausesOfAction(ctx, c.cfg.DB, action)
	if err != nil {
		return err
	}
	o, err := c.overview.get(ctx, c.cfg.DB, shortMaxAge)
	if err != nil || !slices.ContainsFunc(o.Subscribers, func(s status.SubscriberStatus) bool { return s.PausedAt != nil }) {
		return err
	}
	parts, err := inspect.SubscribersOfAction(ctx, c.cfg.DB, action)
	p.warnOfPauses(o, parts)
	return err
}

func progressTitle(progress inspect.Progress) string {
	deliveries := words.Quantity(progress.Events, "delivery")
	running := progress.Left > 0
	switch {
	case progress.Verb == inspect.VerbRetry && running:
		return "Retrying " + deliveries
	case progress.Verb == inspect.VerbRetry:
		return "Retried " + deliveries
	case progress.Verb == inspect.VerbResend && running:
		return "Resending " + deliveries
	case progress.Verb == inspect.VerbResend:
		return "Resent " + deliveries
	}
	return deliveries
}
