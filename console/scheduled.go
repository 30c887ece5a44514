package console

import (
	"errors"
	"html/template"
	"net/http"
	"net/url"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
)

// scheduledPage answers: which events wait for their time?
type scheduledPage struct {
	frame
	admin.ScheduledPage
	Filter       admin.ScheduledFilter
	Counts       admin.Scheduled
	Cancelled    bool   // the visitor comes from cancelling an event
	First, Later string // links to other pages
	Terminal     string
}

// scheduledEventPage answers: what will be published, and when?
type scheduledEventPage struct {
	frame
	admin.ScheduledEvent
	Content template.HTML // empty: the payload is hidden
	MayAsk  bool
}

func scheduledLink(key string) string { return "scheduled?key=" + url.QueryEscape(key) }

// showScheduled shows the event with a key, or else a list. The list's parameters are named like
// the flags of `outbox scheduled list`.
func (c *Console) showScheduled(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	if err := checkText(v); err != nil {
		return err
	}
	o, err := c.overview.get(r.Context(), c.cfg.DB, fresh)
	if err != nil {
		return err
	}
	if !o.Scheduled.Readable {
		return &refusal{http.StatusForbidden, "Scheduled events cannot be read", "The console's role needs SELECT on events.outbox_scheduled, which exists since schema 17."}
	}
	if v.Has("key") {
		return c.showScheduledEvent(w, r, v.Get("key"))
	}

	f := admin.ScheduledFilter{KeyPrefix: v.Get("key-prefix"), Overdue: v.Has("overdue"), Limit: pageSize}
	list, err := admin.PageScheduled(r.Context(), c.cfg.DB, f, v.Get("after"))
	if err != nil {
		return explainScheduled(err)
	}
	p := &scheduledPage{
		frame:         frame{Title: "Scheduled events", At: "Scheduled"},
		ScheduledPage: list,
		Filter:        f,
		Counts:        o.Scheduled,
		Cancelled:     v.Has("cancelled"),
		Terminal:      "outbox scheduled list",
	}
	link := url.Values{}
	if f.Overdue {
		link.Set("overdue", "")
		p.Terminal += " --overdue"
	}
	if f.KeyPrefix != "" {
		link.Set("key-prefix", f.KeyPrefix)
		p.Terminal += " --key-prefix " + words.Shell(f.KeyPrefix)
	}
	if v.Has("after") {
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
	e, payload, err := admin.ShowScheduled(r.Context(), c.cfg.DB, key, withPayload)
	if err != nil {
		return explainScheduled(err)
	}
	p := &scheduledEventPage{frame: frame{Title: "Scheduled " + e.EventType, At: "Scheduled"}, ScheduledEvent: e, MayAsk: mayAsk}
	if withPayload {
		if envelope, err := event.ParseEnvelope(payload); err == nil {
			payload = envelope.Data
		}
		p.Content = pretty(payload)
	}
	if asked { // The event has no id yet, and its key can name a person.
		c.cfg.Log.Info().Str("by", c.cfg.User(r)).Str("event_type", e.EventType).
			Str("aggregate", e.AggregateType+"/"+e.AggregateID.String()).Time("due_at", e.DueAt).Msg("payload_shown")
	}
	return c.render(w, "scheduled-event", http.StatusOK, p)
}

// explainScheduled turns the errors of reading scheduled events into refusals. Other errors pass.
func explainScheduled(err error) error {
	switch {
	case errors.Is(err, admin.ErrNotScheduled):
		return &refusal{http.StatusNotFound, "No event is scheduled under this key", "It may have been published or cancelled."}
	case errors.Is(err, admin.ErrInvalidCursor):
		return &refusal{http.StatusBadRequest, "Invalid link", "The parameter after is not a position in the list. Start at the first page."}
	}
	return err
}
