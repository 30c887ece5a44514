package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// replayAtMost is the largest replay that the console confirms, in events. A larger one would take
// too long to count for a page, and to queue within a request.
const replayAtMost = 50_000

// replayPage asks for the start of a replay.
type replayPage struct {
	frame
	Subscriber string
}

func (c *Console) showReplay(w http.ResponseWriter, r *http.Request) error {
	if !c.cfg.Actions {
		return errReadOnly
	}
	_, s, err := c.findSubscriber(r.Context(), r.URL.Query().Get("subscriber"))
	if err != nil {
		return err
	}
	p := &replayPage{frame: frame{Title: "Replay events to " + s.Name, At: "Overview"}, Subscriber: s.Name}
	return c.render(w, "replay", http.StatusOK, p)
}

// confirmReplay fills in the confirmation of a replay. If the replay is empty or too large, the
// page says so and has no button.
func (c *Console) confirmReplay(ctx context.Context, v url.Values, p *confirmPage) error {
	o, s, err := c.findSubscriber(ctx, v.Get("subscriber"))
	if err != nil {
		return err
	}
	since, err := values.Past(v.Get("since"), o.At.Truncate(time.Second))
	if err != nil {
		return &refusal{http.StatusBadRequest, "Invalid start of the replay", fmt.Sprintf("%.60q %v.", v.Get("since"), err)}
	}
	// The form and the command get the exact time: "1h" would mean other events a minute later.
	exactly := since.UTC().Format(time.RFC3339Nano)
	period := "since " + since.UTC().Format(dateAndTime)
	p.At = "Overview"
	p.Back = subscriberLink(s.Name)
	command := "outbox subscriber replay --since " + exactly + " " + words.ShellArgument(s.Name)

	size, err := admin.Replay(ctx, c.cfg.DB, s.Name, admin.ReplayOptions{Since: since, DryRun: true, Limit: replayAtMost})
	switch {
	case errors.Is(err, admin.ErrReplayTooLarge):
		p.Question = "This replay is too large for the console"
		p.Lead = "More than " + words.Count(replayAtMost) + " events for " + s.Name + " have occurred " + period +
			". Choose a later start, or run this command. With --dry-run it only counts them."
		p.Command = command
		p.BackText = "Back"
		return nil
	case err != nil:
		return err
	case size.Events == 0:
		p.Question = "Nothing to replay"
		p.Lead = "The outbox has no event " + period + " that " + s.Name + " can get again. Undelivered events and dead letters are not replayed."
		p.BackText = "Back"
		return nil
	}

	events := words.Events(size.Events, "event")
	p.Question = "Replay " + events + " to " + s.Name + "?"
	p.Button = "Replay " + events
	p.Lead = s.Name + " gets the events of its types that have occurred " + period + ": " +
		events + " of " + words.Events(int64(size.Aggregates), "aggregate") + "."
	p.Warnings = []string{"Its handler does its work again, such as sending a mail. A replay cannot be undone."}
	p.Effects = []string{
		"The events of each aggregate come in order. New events of that aggregate wait behind them.",
		"Events that are delivered before you confirm are replayed too.",
		"Dead letters stay dead, and archived events are not sent. Other subscribers are not affected.",
	}
	if s.PausedAt != nil {
		p.Effects = append(p.Effects, s.Name+" is paused, so the events wait until somebody resumes it.")
	}
	p.Terminal = command
	p.Type = strconv.FormatInt(size.Events, 10)
	p.Form.Set("events", p.Type)
	p.Form.Set("since", exactly)
	p.Form.Set("about", "since "+exactly)
	return nil
}

// replay queues the events of a confirmed replay.
func (c *Console) replay(ctx context.Context, s submission) (actionResult, error) {
	since, err := values.Time(s.form.Get("since"))
	if err != nil || s.form.Get("events") == "" {
		return actionResult{}, errInvalidForm
	}
	if err := s.checkTyped(s.form.Get("events")); err != nil {
		return actionResult{}, err
	}
	// The limit leaves room for the events that have occurred since the confirmation.
	queued, err := admin.Replay(ctx, c.cfg.DB, s.subscriber, admin.ReplayOptions{Since: since, By: s.order.By, Limit: 2 * replayAtMost})
	result := actionResult{
		next:   fmt.Sprintf("%s&replayed=%d", subscriberLink(s.subscriber), queued.Events),
		events: int(queued.Events),
	}
	switch {
	case errors.Is(err, admin.ErrReplayTooLarge):
		return result, &refusal{http.StatusConflict, "This replay has become too large for the console", nothingChanged + " Use outbox subscriber replay."}
	case err != nil && queued.Events > 0:
		text := "It had queued " + words.Events(queued.Events, "event") + ", which a second replay would repeat: " + errtext.OneLine(err.Error())
		return result, &refusal{http.StatusServiceUnavailable, "The replay was interrupted", text}
	}
	return result, err
}
