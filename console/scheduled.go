package console

import (
	"errors"
	"html/template"
	"net/http"
	"net/url"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
)

// scheduledPage lists the events that are scheduled for later.
type scheduledPage struct {
	layout
	inspect.ScheduledPage
	Filter       inspect.ScheduledFilter
	Counts       status.Scheduled
	Cancelled    bool   // whether the user has just cancelled an event
	First, Later string // the URLs of the first and the next page
	CLICommand   string // the equivalent CLI command
}

// scheduledEventPage shows one scheduled event, with its due time and payload.
type scheduledEventPage struct {
	layout
	inspect.ScheduledEvent
	Content           template.HTML // the formatted payload; empty if it is hidden
	Attributes        template.HTML // hidden with the payload
	CanRequestPayload bool
}

func scheduledLink(key string) string { return "scheduled?key=" + url.QueryEscape(key) }

// showScheduled shows one event if the request has a "key" parameter, and a list otherwise. The
// list's parameters are named after the flags of `outbox scheduled list`.
func (c *Console) showScheduled(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	if err := checkText(v); err != nil {
		return err
	}
	o, err := c.overview.get(r.Context(), c.cfg.DB, shortMaxAge)
	if err != nil {
		return err
	}
	if !o.Scheduled.Readable {
		return &pageError{
			status: http.StatusForbidden,
			title:  "Scheduled events cannot be read",
			text:   "The console's role needs SELECT on events.outbox_scheduled.",
		}
	}
	if v.Has("key") {
		return c.showScheduledEvent(w, r, v.Get("key"))
	}

	f := inspect.ScheduledFilter{KeyPrefix: v.Get("key-prefix"), Overdue: v.Has("overdue"), Limit: pageSize}
	list, err := inspect.PageScheduled(r.Context(), c.cfg.DB, f, v.Get("after"), func() bool { return mayScanOn(r.Context()) })
	if err != nil {
		return explainScheduled(err)
	}
	p := &scheduledPage{
		layout:        layout{Title: "Scheduled events", Section: "Scheduled", Conflict: conflictWarning(v)},
		ScheduledPage: list,
		Filter:        f,
		Counts:        o.Scheduled,
		Cancelled:     v.Has("cancelled"),
		CLICommand:    "outbox scheduled list",
	}
	link := url.Values{}
	if f.Overdue {
		link.Set("overdue", "")
		p.CLICommand += " --overdue"
	}
	if f.KeyPrefix != "" {
		link.Set("key-prefix", f.KeyPrefix)
		p.CLICommand += words.Flag("key-prefix", f.KeyPrefix)
	}
	if v.Has("after") {
		p.CLICommand = "" // The command has no pages.
		p.First = "scheduled?" + link.Encode()
	}
	if list.Next != "" {
		link.Set("after", list.Next)
		p.Later = "scheduled?" + link.Encode()
	}
	return c.render(w, "scheduled", http.StatusOK, p)
}

func (c *Console) showScheduledEvent(w http.ResponseWriter, r *http.Request, key string) error {
	mayAsk := c.cfg.Payloads == PayloadsAsked
	asked := mayAsk && r.URL.Query().Get("payload") == "show"
	withPayload := asked || c.cfg.Payloads == PayloadsShown
	e, payload, err := inspect.ShowScheduled(r.Context(), c.cfg.DB, key, withPayload)
	if err != nil {
		return explainScheduled(err)
	}

	p := &scheduledEventPage{
		layout:            layout{Title: "Scheduled " + e.EventType, Section: "Scheduled"},
		ScheduledEvent:    e,
		CanRequestPayload: mayAsk,
	}
	if withPayload {
		if envelope, err := event.ParseEnvelope(payload); err == nil {
			payload = envelope.Data
			p.Attributes = formatAttributes(envelope, "")
		}
		p.Content = formatJSON(payload, "")
	}
	if asked {
		// The event has no id yet. Its key is not logged either, because it may identify a person.
		c.cfg.Log.Info().Str("by", c.cfg.User(r)).Str("event_type", e.EventType).
			Str("aggregate", e.AggregateType+"/"+e.AggregateID.String()).Time("due_at", e.DueAt).Msg("payload_shown")
	}
	return c.render(w, "scheduled-event", http.StatusOK, p)
}

// explainScheduled converts the known errors from reading scheduled events to a [pageError]. It
// returns other errors unchanged.
func explainScheduled(err error) error {
	switch {
	case errors.Is(err, inspect.ErrNotScheduled):
		return &pageError{
			status: http.StatusNotFound,
			title:  "No event is scheduled under this key",
			text:   "It may have been enqueued or cancelled.",
		}
	case errors.Is(err, inspect.ErrInvalidCursor):
		return &pageError{
			status: http.StatusBadRequest,
			title:  "Invalid link",
			text:   "The parameter after is not a position in the list. Start at the first page.",
		}
	}
	return err
}
