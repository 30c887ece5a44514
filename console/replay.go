package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// maxReplayEvents is the size of the largest replay that the console offers. A larger replay would
// take too long to count and to queue within a request.
const maxReplayEvents = 50_000

// replayPage asks for the start time of a replay, which sends past events to a subscriber again.
type replayPage struct {
	layout
	Subscriber string
}

func (c *Console) showReplay(w http.ResponseWriter, r *http.Request) error {
	if !c.cfg.Actions {
		return errReadOnly
	}
	v, err := actionQuery(r)
	if err != nil {
		return err
	}
	_, s, err := c.findSubscriber(r.Context(), v.Get("subscriber"))
	if err != nil {
		return err
	}
	p := &replayPage{layout: layout{Title: "Replay events to " + s.Name, Section: "Overview"}, Subscriber: s.Name}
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
		return &pageError{
			status: http.StatusBadRequest,
			title:  "Invalid start of the replay",
			text:   fmt.Sprintf("%.60q %v.", v.Get("since"), err),
		}
	}
	// Use an absolute time in the form and the command, because a relative one such as "1h" would
	// select different events a minute later.
	sinceText := since.UTC().Format(time.RFC3339Nano)
	period := "since " + since.UTC().Format(dateAndTime)
	p.Section = "Overview"
	p.Back = subscriberLink(s.Name)
	command := "outbox subscriber replay --since " + sinceText + " " + words.ShellArgument(s.Name)

	size, err := actions.Replay(ctx, c.cfg.DB, s.Name, actions.ReplayOptions{Since: since, DryRun: true, Limit: maxReplayEvents})
	switch {
	case errors.Is(err, actions.ErrReplayTooLarge):
		p.Question = "This replay is too large for the console"
		p.Lead = "More than " + words.Count(maxReplayEvents) + " events for " + s.Name + " have occurred " + period +
			". Choose a later start, or run this command. With `--dry-run` it only counts them."
		p.Command = command
		p.BackText = "Back"
		return nil
	case err != nil:
		return err
	case size.Events == 0:
		p.Question = "Nothing to replay"
		p.Lead = "The outbox has no event " + period + " that " + s.Name + " can get again. Undelivered events, dead letters and withdrawn events are not replayed."
		p.BackText = "Back"
		return nil
	}

	events := words.Quantity(size.Events, "event")
	p.Question = "Replay " + events + " to " + s.Name + "?"
	p.Button = "Replay " + events
	p.Lead = s.Name + " gets the events of its types that have occurred " + period + ": " +
		events + " of " + words.Quantity(int64(size.Aggregates), "aggregate") + "."
	p.Warnings = []string{repeatedWrites + " Those writes cannot be undone from here."}
	p.Effects = []string{
		waitsForCalls,
		"The events of each aggregate are delivered in order. New events of that aggregate wait behind them.",
		"Events that are delivered before you confirm are replayed too.",
		"Dead letters stay dead, and archived events are not sent. Other subscribers are not affected.",
	}
	if len(size.Skipped) > 0 {
		p.Effects = append(p.Effects, "The replay skips "+words.Quantity(int64(len(size.Skipped)), "withdrawn or discarded event")+
			". To send those too, retry or resend them on their own pages, or use the command that their withdrawal has printed.")
	}
	p.Pauses, err = status.FindReceiverPauses(ctx, c.cfg.DB, states.Part{Subscriber: s.Name})
	if err != nil {
		return err
	}
	p.warnOfPauses(o, []states.Part{{Subscriber: s.Name}})
	p.CLICommand = command
	p.CountToType = strconv.FormatInt(size.Events, 10)
	p.Form.Set("events", p.CountToType)
	p.Form.Set("since", sinceText)
	p.Form.Set("about", "since "+sinceText)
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
	// The doubled limit allows for events that have occurred since the confirmation page was shown.
	queued, err := actions.Replay(ctx, c.cfg.DB, s.subscriber, actions.ReplayOptions{Since: since, By: s.order.By, Limit: 2 * maxReplayEvents})
	result := actionResult{
		next:   fmt.Sprintf("%s&replayed=%d", subscriberLink(s.subscriber), queued.Events),
		events: int(queued.Events),
	}
	switch {
	case errors.Is(err, actions.ErrReplayTooLarge):
		return result, &pageError{
			status: http.StatusConflict,
			title:  "This replay has become too large for the console",
			text:   nothingChanged + " Use `outbox subscriber replay`.",
		}
	case errors.Is(err, actions.ErrSilentWorker):
		return result, &pageError{http.StatusConflict, "A worker does not respond", "It is frozen, or belongs to an earlier release. " + nothingChanged}
	case errors.Is(err, actions.ErrRunningCall):
		return result, &pageError{http.StatusConflict, "A handler is still running", "Pause the subscriber until the call has ended. " + nothingChanged}
	case err != nil && queued.Events > 0:
		text := "It had queued " + words.Quantity(queued.Events, "event") + ", which a second replay would repeat: " + errtext.OneLine(err.Error())
		return result, &pageError{http.StatusServiceUnavailable, "The replay was interrupted", text}
	}
	return result, err
}
