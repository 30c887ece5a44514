package console

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// menusMaxAge is the cache lifetime of the overview on a search page. It can be long, because that
// page shows none of the overview's counts.
const menusMaxAge = 5 * time.Minute

// parseSearch parses the query parameters that turn a list into a search. It ignores empty fields.
func parseSearch(v url.Values) search.Query {
	q := search.Query{CorrelationID: strings.TrimSpace(v.Get("correlation-id"))}
	for _, condition := range v["data"] {
		if strings.TrimSpace(condition) != "" {
			q.Data = append(q.Data, condition)
		}
	}
	return q
}

// searchLink returns the URL that starts a search at the newest event. consented is true if the
// user has agreed that the payload search is logged.
func searchLink(f inspect.Filter, q search.Query, consented bool) string {
	v := filterParams(f)
	v["data"] = q.Data
	if q.CorrelationID != "" {
		v.Set("correlation-id", q.CorrelationID)
	}
	if consented {
		v.Set("payload", "search")
	}
	return "events?" + v.Encode()
}

// listCommand returns the CLI command that lists or searches from the start of page.
func listCommand(f inspect.Filter, q search.Query, page states.Page) string {
	line := "outbox events list" + filterFlags(f)
	for _, condition := range q.Data {
		line += words.Flag("data", condition)
	}
	line += words.Flag("correlation-id", q.CorrelationID)
	if page.Newest && q.IsZero() { // A search has no other order.
		line += " --newest"
	}
	if page.After != nil {
		line += words.Flag("after", fmt.Sprint(*page.After))
	}
	return line
}

// search runs one step of a search, and returns the page's HTTP status. A step ends when its page
// is full or its time is up, and links to the next step. This is the console's only search in
// payloads. It offers no action on all matches, because that would include events that no step has
// shown.
//
// A match reveals part of a payload, so a search in the data obeys [Config.Payloads]. A search for
// a correlation id does not, because an event's page shows that id to every user.
func (p *eventsPage) search(r *http.Request, c *Console, o *status.Overview, v url.Values) (int, error) {
	page := states.Page{Limit: pageSize, Newest: true}
	if id, err := strconv.ParseInt(v.Get("after"), 10, 64); err == nil {
		page.After = &id
	}
	p.CLICommand = listCommand(p.Filter, p.Query, page)

	restricted := len(p.Query.Data) > 0 && c.cfg.Payloads != PayloadsShown
	switch {
	case restricted && c.cfg.Payloads == PayloadsHidden:
		p.EmptyTitle = "Payloads are hidden here"
		p.EmptyText = "A search in the data would reveal them. Search for an aggregate, such as order/17, or a correlation id."
		p.offerAsCorrelationID(v)
		return http.StatusForbidden, nil
	case restricted && v.Get("payload") != "search":
		p.EmptyTitle = "Search the payloads?"
		p.EmptyText = "A match reveals a part of a payload. The log records your name and the events found, but not the value."
		p.EmptyButtons = []button{{Text: "Search the payloads", Href: searchLink(p.Filter, p.Query, true)}}
		p.offerAsCorrelationID(v)
		return http.StatusOK, nil
	}

	found, err := c.listEvents(r.Context(), p.Filter, p.Query, page)
	if err != nil {
		return 0, err
	}
	var ids []int64
	for _, e := range found.Events {
		ids = append(ids, e.ID)
		p.Rows = append(p.Rows, viewRow(e, o, p.Now))
	}
	if restricted {
		c.cfg.Log.Info().Str("by", c.cfg.User(r)).Int64("searched", found.Searched).Ints64("event_ids", ids).Msg("payload_searched")
	}
	p.describeStep(found, page.After != nil, searchLink(p.Filter, p.Query, restricted))
	if len(p.Rows) > 0 {
		return http.StatusOK, nil
	}

	p.ShowHints = true
	p.offerAsCorrelationID(v)
	if !v.Has("find") {
		return http.StatusOK, nil
	}
	if p.Query.CorrelationID != "" {
		p.EmptyText = "No event or aggregate was found by this text, so it was read as a correlation id. " + p.EmptyText
	}
	if found.Next != nil {
		return http.StatusOK, nil
	}
	return http.StatusNotFound, nil
}

// describeStep reports how many events a step found and how far back it searched. start is the URL
// of the first step.
func (p *eventsPage) describeStep(found inspect.Listing, continued bool, start string) {
	p.Count = words.Count(int64(len(found.Events)))
	p.Match = matchWords(len(found.Events))
	p.EmptyTitle = "Nothing matches"
	noun := "event"
	if continued {
		noun = "more event"
		p.EmptyTitle = "No older event matches"
		p.Steps = append(p.Steps, button{Text: "Back to the newest", Href: start})
	}
	p.Shown = "Searched " + words.Quantity(found.Searched, noun)
	if found.Reached != nil {
		p.Shown += ", back to " + found.Reached.Format(dateAndTime)
	}
	if found.Next == nil {
		p.Shown += ". The search is complete."
	} else {
		p.Shown += ". Older events may match."
		p.Match += " in this step"
		p.EmptyTitle = "Nothing found in this step"
		p.Steps = append(p.Steps, button{Text: "Search further back", Href: fmt.Sprintf("%s&after=%d", start, *found.Next)})
	}
	p.EmptyText = p.Shown
	p.EmptyButtons = p.Steps
}

// offerAsCorrelationID adds a button that repeats a PATH=VALUE search from the search box as a
// search for a correlation id. Some correlation ids have that form, such as AWS's Root=1-….
func (p *eventsPage) offerAsCorrelationID(v url.Values) {
	if v.Has("find") && len(p.Query.Data) > 0 {
		link := searchLink(p.Filter, search.Query{CorrelationID: v.Get("find")}, false)
		p.EmptyButtons = append(p.EmptyButtons, button{Text: "Search as a correlation id", Href: link})
	}
}
