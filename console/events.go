package console

import (
	"cmp"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// eventsPage answers: which events?
type eventsPage struct {
	frame
	Notice string
	Tabs   []tab
	Filter admin.Filter
	Types  []string
	Agg    string
	Age    string
	Ages   []choice
	Wrong  string // with the filter

	Subscribers []string // to filter by
	// Undelivered says that the filter by subscriber leaves out delivered events, although the tab
	// is that of all states.
	Undelivered bool

	Query admin.Query
	Steps []button // to other steps of a search
	Hints bool     // explain the search box

	Rows         []row
	Mixed        bool // events in different states
	Count, Match string
	Bulk, Picked []button
	Newer, Older string
	OldestFirst  bool
	Turn         string // the link that turns the order around
	Shown        string
	Filtered     bool

	EmptyTitle, EmptyText string
	EmptyDo               []button
	Terminal              string
}

type tab struct {
	Name, Count, Href string
	On                bool
	state             admin.State
}

type choice struct{ Value, Name string }

// row is an event in a list.
type row struct {
	ID            int64
	Type, Href    string
	AggregateType string
	AggregateID   uuid.UUID
	AggregateKey  string
	State         admin.State
	Tries, Of     int
	Next          template.HTML
	Committed     template.HTML
	Error         string
	Waits         string
	WaitsFor      int64
}

// pageSize is how many events a page has.
const pageSize = 25

var periods = []choice{{"", "At any time"}, {"15m", "In the last 15 min"}, {"1h", "In the last hour"}, {"24h", "In the last day"}, {"168h", "In the last week"}}

func (c *Console) showEvents(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	text := strings.TrimSpace(v.Get("find"))
	if text != "" {
		return c.find(w, r, text)
	}
	return c.showList(w, r, v)
}

// showList shows the list or the search that some parameters describe.
func (c *Console) showList(w http.ResponseWriter, r *http.Request, v url.Values) error {
	search := parseSearch(v)
	maxAge := known
	if !search.IsZero() {
		maxAge = menusMaxAge
	}
	o, err := c.overview.get(r.Context(), c.cfg.DB, maxAge)
	if err != nil {
		return err
	}
	f, filterErr := parseListFilter(v)
	p := &eventsPage{
		frame:       frame{Title: "Events", At: "Events", Now: time.Now().UTC()},
		Tabs:        tabsOf(o, f.State),
		Filter:      f,
		Agg:         f.Aggregate(),
		Age:         v.Get("newer-than"),
		Query:       search,
		Mixed:       f.State == admin.All || f.State == admin.Unpublished,
		Filtered:    f != admin.Filter{State: f.State} || !search.IsZero(),
		OldestFirst: v.Get("order") == "oldest",
		Terminal:    searchCommand(f, search),
	}
	p.fillChoices(o)
	if n, err := strconv.ParseInt(v.Get("discarded"), 10, 64); err == nil {
		p.Notice = words.Events(n, "dead letter") + " discarded. The copies are in the table events.outbox_discarded."
	}
	if err := cmp.Or(filterErr, search.Validate()); err != nil {
		p.Wrong = err.Error()
		if v.Has("find") {
			p.Hints = true
			return c.render(w, "events", http.StatusNotFound, p)
		}
		return c.render(w, "events", http.StatusBadRequest, p)
	}
	status := http.StatusOK
	if search.IsZero() {
		err = p.list(r, c, o, v)
	} else {
		status, err = p.search(r, c, o, v)
	}
	if _, unknown := errors.AsType[*admin.UnknownSubscriberError](err); unknown {
		p.Wrong = err.Error()
		return c.render(w, "events", http.StatusOK, p)
	}
	if err != nil {
		return err
	}
	// The only subscriber of an outbox has all events in its list.
	delivered := slices.ContainsFunc(p.Rows, func(e row) bool { return e.State == admin.Published })
	p.Undelivered = f.Subscriber != "" && f.State == admin.All && !delivered
	return c.render(w, "events", status, p)
}

// fillChoices fills the menus of the form. Each has the chosen value, even an unknown one.
func (p *eventsPage) fillChoices(o *admin.Overview) {
	p.Ages = periods
	if !slices.ContainsFunc(periods, func(a choice) bool { return a.Value == p.Age }) {
		p.Ages = append(slices.Clone(periods), choice{p.Age, "In the last " + p.Age})
	}
	types := []string{p.Filter.EventType}
	subscribers := []string{p.Filter.Subscriber}
	for _, s := range o.Subscribers {
		types = append(types, s.Types...)
		if p.Filter.State != admin.Published { // which has no filter by subscriber
			subscribers = append(subscribers, s.Name)
		}
	}
	p.Types = menuOf(types)
	p.Subscribers = menuOf(subscribers)
}

// menuOf sorts names, and removes empty and repeated ones.
func menuOf(names []string) []string {
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

// list fills in a page of events. The parameter after is the last id of the page before, and before
// the first id of the page after it.
func (p *eventsPage) list(r *http.Request, c *Console, o *admin.Overview, v url.Values) error {
	newest := !p.OldestFirst
	page := admin.Page{Limit: pageSize, Newest: newest}
	back := false
	if id, err := strconv.ParseInt(v.Get("after"), 10, 64); err == nil {
		page.After = &id
	} else if id, err := strconv.ParseInt(v.Get("before"), 10, 64); err == nil {
		page.After = &id
		page.Newest = !newest
		back = true
	}
	list, err := admin.List(r.Context(), c.cfg.DB, p.Filter, page)
	if err != nil {
		return err
	}
	if back {
		slices.Reverse(list.Events)
	}
	for _, e := range list.Events {
		p.Rows = append(p.Rows, viewRow(e, o, p.Now))
	}
	at := func(name string, id int64) string {
		q := query(p.Filter)
		if p.OldestFirst {
			q.Set("order", "oldest")
		}
		q.Set(name, fmt.Sprint(id))
		return "events?" + q.Encode()
	}
	if n := len(p.Rows); n > 0 {
		if page.After != nil && (!back || list.Next != nil) {
			p.Newer = at("before", p.Rows[0].ID)
		}
		if back {
			p.Older = at("after", p.Rows[n-1].ID)
		}
	}
	if !back && list.Next != nil {
		p.Older = at("after", *list.Next)
	}
	q := query(p.Filter)
	if !p.OldestFirst {
		q.Set("order", "oldest")
	}
	p.Turn = "events?" + q.Encode()
	if err := p.count(r, c, page.After == nil && list.Next == nil); err != nil {
		return err
	}
	p.offerBulk()
	p.offerPicked()
	if len(p.Rows) == 0 {
		p.explainEmpty(list.Next != nil)
	}
	return nil
}

// count says how many events match, unless that takes long. whole says that this page has all.
func (p *eventsPage) count(r *http.Request, c *Console, whole bool) error {
	order := "newest first"
	if p.OldestFirst {
		order = "oldest first"
	}
	p.Shown = words.Count(int64(len(p.Rows))) + " shown, " + order
	if p.Filter.State == admin.All || p.Filter.State == admin.Published {
		p.Match = "events, " + order
		return nil
	}
	n := len(p.Rows)
	if !whole {
		var err error
		n, whole, err = admin.Count(r.Context(), c.cfg.DB, p.Filter, admin.ProblemsAtMost)
		if err != nil {
			return err
		}
	}
	p.Count = words.Count(int64(n))
	if !whole {
		p.Count += "+"
	}
	p.Match = matchWords(n)
	p.Shown = fmt.Sprintf("%d of %s, %s", len(p.Rows), p.Count, order)
	return p.countTab(r, c, n, whole)
}

// matchWords returns the words that follow the number of matches.
func matchWords(n int) string {
	if n == 1 {
		return "event matches"
	}
	return "events match"
}

// countTab makes the open tab agree with a list of n events: the overview can be some seconds old.
// The tabs of failures count an event for each subscriber, as `outbox status` does.
func (p *eventsPage) countTab(r *http.Request, c *Console, n int, whole bool) error {
	open := slices.IndexFunc(p.Tabs, func(t tab) bool { return t.On })
	if p.Filtered || open < 0 {
		return nil
	}
	p.Tabs[open].Count = p.Count
	if n == 0 && whole {
		p.Tabs[open].Count = ""
	}
	noun := map[admin.State]string{admin.Retrying: "retry", admin.Dead: "dead letter"}[p.Filter.State]
	if noun == "" || !whole {
		return nil
	}
	parts, err := admin.FindOldest(r.Context(), c.cfg.DB, p.Filter, n)
	if len(parts) > n {
		p.Tabs[open].Count = words.Count(int64(len(parts)))
		p.Match += ", with " + words.Events(int64(len(parts)), noun) + " among the subscribers"
	}
	return err
}

// offerBulk adds the actions on all events that match.
func (p *eventsPage) offerBulk() {
	which := " all " + p.Count + " events…"
	if p.Count == "1" {
		which = " this event…"
	}
	all := func(text, do string) button {
		q := query(p.Filter)
		q.Set("do", do)
		return button{Text: text + which, Href: "confirm?" + q.Encode(), Writes: true}
	}
	switch p.Filter.State {
	case admin.Retrying:
		p.Bulk = []button{all("Retry", "retry")}
	case admin.Dead:
		p.Bulk = []button{all("Discard", "discard"), all("Retry", "retry")}
	}
}

// offerPicked adds the actions on the events that the visitor selects.
func (p *eventsPage) offerPicked() {
	switch p.Filter.State {
	case admin.Retrying:
		p.Picked = []button{{Text: "Retry…", Href: "retry"}}
	case admin.Dead:
		p.Picked = []button{{Text: "Discard…", Href: "discard"}, {Text: "Retry…", Href: "retry"}}
	case admin.Published:
		p.Picked = []button{{Text: "Send again…", Href: "resend"}}
	}
}

func (p *eventsPage) explainEmpty(more bool) {
	everywhere := query(p.Filter)
	everywhere.Set("state", string(admin.All))
	switch {
	case more:
		p.EmptyTitle = "Nothing found so far"
		p.EmptyText = "Searched " + words.Count(admin.LookAtMost) + " events."
		p.EmptyDo = []button{{Text: "Search further back", Href: p.Older}}
	case p.Filtered:
		p.EmptyTitle = "Nothing matches"
		p.EmptyText = "There are no " + p.Filter.String() + "."
		if p.Filter.State != admin.All {
			p.EmptyDo = []button{{Text: "Search in all states", Href: "events?" + everywhere.Encode()}}
		}
	default:
		p.EmptyTitle = map[admin.State]string{
			admin.Pending: "No event is pending", admin.Held: "No event is held up", admin.Retrying: "No event is in retry", admin.Dead: "There are no dead letters",
		}[p.Filter.State]
		p.EmptyTitle = cmp.Or(p.EmptyTitle, "There are no events")
		p.EmptyText = "That is good news."
		if p.Filter.State == admin.All || p.Filter.State == admin.Published {
			p.EmptyText = "The outbox has no events."
		}
	}
}

func viewRow(e admin.Event, o *admin.Overview, now time.Time) row {
	v := row{
		ID: e.ID, Type: e.EventType, Href: eventLink(e.ID), AggregateType: e.AggregateType, AggregateID: e.AggregateID, AggregateKey: e.AggregateKey, State: e.State,
		Tries: e.Attempts, Committed: clock(e.OccurredAt, now), Error: e.LastError, WaitsFor: e.BlockedBy, Of: o.Rates.MaxAttempts(), Waits: "waits for",
	}
	if e.State == admin.Published {
		v.Error = ""
	}
	next := e.NextRetryAt
	var undelivered, alsoFailed []string
	for _, l := range e.LackedBy { // the failures are those of its subscribers
		if l.Behind != 0 && (v.WaitsFor == 0 || v.WaitsFor == l.Behind) {
			v.WaitsFor = l.Behind
			v.Waits = l.Subscriber + " waits for"
		}
		if l.Attempts > 0 && l.Attempts >= v.Tries {
			v.Tries = l.Attempts
			v.Of = o.Rates.MaxAttemptsOf(l.Subscriber)
		}
		undelivered = append(undelivered, l.Subscriber)
		if l.LastError != "" && v.Error != "" && l.LastError != e.LastError && l.Subscriber != "" {
			alsoFailed = append(alsoFailed, l.Subscriber)
		}
		if l.LastError != "" && v.Error == "" {
			v.Error = l.LastError
			if l.Subscriber != "" {
				v.Error = l.Subscriber + ": " + l.LastError
			}
		}
		if l.State == admin.Retrying && (next == nil || l.NextRetryAt != nil && l.NextRetryAt.Before(*next)) {
			next = l.NextRetryAt
		}
	}
	if len(alsoFailed) > 0 {
		v.Error += "; also failed for " + strings.Join(alsoFailed, ", ")
	}
	if e.State == admin.Waiting && v.WaitsFor == 0 {
		v.Error = "not yet at " + strings.Join(undelivered, ", ")
	}
	if e.State == admin.Retrying {
		v.Next = soon(next, now)
	}
	if e.State != admin.Held && e.State != admin.Waiting {
		v.WaitsFor = 0
	}
	return v
}

func tabsOf(o *admin.Overview, on admin.State) []tab {
	tabs := []tab{{Name: "All", Href: "events", state: admin.All}}
	for _, t := range backlogOf(o) {
		count := t.Count
		if t.None {
			count = ""
		}
		tabs = append(tabs, tab{t.Name, count, t.Href, string(on) == t.State, admin.State(t.State)})
	}
	tabs[0].On = on == admin.All
	return append(tabs, tab{Name: "Published", Href: "events?state=published", On: on == admin.Published, state: admin.Published})
}

// redirect leads to another page. Its address is relative, as all of them are.
func redirect(w http.ResponseWriter, to string) error {
	w.Header().Set("Location", to)
	w.WriteHeader(http.StatusSeeOther)
	return nil
}
