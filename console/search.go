package console

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// menusMaxAge is how old the overview may be for a search, which shows none of its counts.
const menusMaxAge = 5 * time.Minute

// parseSearch reads the parameters that make a search of a list. Empty fields of the form count as
// none.
func parseSearch(v url.Values) admin.Query {
	q := admin.Query{CorrelationID: strings.TrimSpace(v.Get("correlation-id"))}
	for _, condition := range v["data"] {
		if strings.TrimSpace(condition) != "" {
			q.Data = append(q.Data, condition)
		}
	}
	return q
}

// searchLink leads to the first step of a search. asked says that the visitor has agreed to a
// logged search in the data.
func searchLink(f admin.Filter, q admin.Query, asked bool) string {
	v := query(f)
	v["data"] = q.Data
	if q.CorrelationID != "" {
		v.Set("correlation-id", q.CorrelationID)
	}
	if asked {
		v.Set("payload", "search")
	}
	return "events?" + v.Encode()
}

// searchCommand returns the same search in a terminal.
func searchCommand(f admin.Filter, q admin.Query) string {
	line := []string{command(f)}
	for _, condition := range q.Data {
		line = append(line, "--data", words.Shell(condition))
	}
	if q.CorrelationID != "" {
		line = append(line, "--correlation-id", words.Shell(q.CorrelationID))
	}
	return strings.Join(line, " ")
}

// search fills in one step of a search, and returns the page's HTTP status. It is the console's
// only way to [admin.Search].
//
// A match tells what a payload contains, so a search in the data obeys [Config].Payloads. A search
// for a correlation id does not: an event's page shows that id to everybody.
func (p *eventsPage) search(r *http.Request, c *Console, o *admin.Overview, v url.Values) (int, error) {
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
		p.EmptyDo = []button{{Text: "Search the payloads", Href: searchLink(p.Filter, p.Query, true)}}
		p.offerAsCorrelationID(v)
		return http.StatusOK, nil
	}

	page := admin.Page{Limit: pageSize, Newest: true}
	if id, err := strconv.ParseInt(v.Get("after"), 10, 64); err == nil {
		page.After = &id
	}
	found, err := admin.Search(r.Context(), c.cfg.DB, p.Filter, p.Query, page)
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
	p.keepSearchInTabs(restricted)
	p.describeStep(found, page.After != nil, searchLink(p.Filter, p.Query, restricted))
	// There is no action on "all that match": it would take events that no step has shown.
	p.offerPicked()
	if len(p.Rows) > 0 {
		return http.StatusOK, nil
	}

	p.Hints = true
	p.offerAsCorrelationID(v)
	if !v.Has("find") {
		return http.StatusOK, nil
	}
	if p.Query.CorrelationID != "" {
		p.EmptyText = "No event or aggregate was found by this text, so it was read as a correlation id. " + p.EmptyText
	}
	return http.StatusNotFound, nil
}

// describeStep says what a step has found and how far it went. start is the link to the first step.
func (p *eventsPage) describeStep(found admin.SearchResult, continued bool, start string) {
	p.Count = words.Count(int64(len(found.Events)))
	p.Match = matchWords(len(found.Events))
	p.EmptyTitle = "Nothing matches"
	noun := "event"
	if continued {
		noun = "more event"
		p.EmptyTitle = "No older event matches"
		p.Steps = append(p.Steps, button{Text: "Back to the newest", Href: start})
	}
	p.Shown = "Searched " + words.Events(found.Searched, noun)
	if found.Reached != nil {
		p.Shown += ", back to " + found.Reached.Format("2 Jan 2006, 15:04:05")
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
	p.EmptyDo = p.Steps
}

// keepSearchInTabs makes each tab repeat the search in its state. The tabs lose their counts, which
// are those of the whole outbox.
func (p *eventsPage) keepSearchInTabs(asked bool) {
	for i := range p.Tabs {
		f := p.Filter
		f.State = p.Tabs[i].state
		if f.State == admin.Published {
			f.Subscriber = ""
		}
		p.Tabs[i].Href = searchLink(f, p.Query, asked)
		p.Tabs[i].Count = ""
	}
}

// offerAsCorrelationID offers the other meaning of a text from the search box that was read as
// PATH=VALUE. Some correlation ids have that form, such as the Root=1-… of AWS.
func (p *eventsPage) offerAsCorrelationID(v url.Values) {
	if v.Has("find") && len(p.Query.Data) > 0 {
		link := searchLink(p.Filter, admin.Query{CorrelationID: v.Get("find")}, false)
		p.EmptyDo = append(p.EmptyDo, button{Text: "Search as a correlation id", Href: link})
	}
}
