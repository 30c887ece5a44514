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

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// eventsPage lists the events that match a filter or a search.
type eventsPage struct {
	layout
	Notice      string
	Tabs        []tab
	Filter      inspect.Filter
	Types       []string     // the options of the type menu
	Age         string       // the selected value of the "Committed" menu
	Ages        []menuOption // the options of that menu
	OlderThan   string       // a condition that only a link can set
	FilterError string

	Subscribers []string // the options of the subscriber menu
	// OnlyUndelivered is true if the subscriber filter hides delivered events, although the "All"
	// tab is selected.
	OnlyUndelivered bool

	Query     search.Query
	Steps     []button // the links that continue or restart a search
	ShowHints bool     // whether to explain the syntax of the search box

	Rows             []eventRow
	MixedStates      bool         // whether the list can contain events in different states
	Count, Match     string       // the list's heading, such as "3" and "events match"
	BulkActions      []button     // the actions on all matching events
	SelectionActions []listAction // the actions on the selected rows
	ListQuery        string       // the value of [listParam]
	PrevHref         string
	NextHref         string
	OldestFirst      bool
	ReverseHref      string // the link that reverses the sort order
	Shown            string // the pager's text, such as "25 of 80, newest first"
	Filtered         bool   // whether anything besides the state restricts the list

	// These fields replace the table if there are no rows.
	EmptyTitle, EmptyText string
	EmptyButtons          []button

	CLICommand string // the equivalent CLI command
}

// tab selects the events in one state.
type tab struct {
	Name, Count, Href string
	State             states.State
}

// menuOption is an option of a select element.
type menuOption struct{ Value, Name string }

// eventRow is one event in the list. Its Attempts and BlockedBy cover all subscribers.
type eventRow struct {
	states.Event
	MaxAttempts int
	Next        template.HTML // the time of the next retry
	Error       string
	BlockedText string   // the text before the link to BlockedBy
	AlsoFailed  []string // the failed subscribers whose errors are not shown
}

// pageSize is the number of events on one page.
const pageSize = 25

var ageOptions = []menuOption{
	{"", "At any time"},
	{"15m", "In the last 15 min"},
	{"1h", "In the last hour"},
	{"24h", "In the last day"},
	{"168h", "In the last week"},
}

func (c *Console) showEvents(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	text := strings.TrimSpace(v.Get("find"))
	if text != "" {
		return c.find(w, r, text)
	}
	return c.showList(w, r, v)
}

// showList renders the list or the search that the query parameters v describe.
func (c *Console) showList(w http.ResponseWriter, r *http.Request, v url.Values) error {
	search := parseSearch(v)
	maxAge := longMaxAge
	if !search.IsZero() {
		maxAge = menusMaxAge
	}
	o, err := c.overview.get(r.Context(), c.cfg.DB, maxAge)
	if err != nil {
		return err
	}

	f, filterErr := parseListFilter(v)
	p := &eventsPage{
		layout:           layout{Title: "Events", Section: "Events", Now: time.Now().UTC()},
		Filter:           f,
		Age:              filterParams(f).Get("newer-than"),
		OlderThan:        filterParams(f).Get("older-than"),
		Query:            search,
		SelectionActions: listActions[f.State],
		ListQuery:        listQuery(v).Encode(),
		MixedStates:      f.State == states.All || f.State == states.Unpublished,
		Filtered:         f != inspect.Filter{State: f.State} || !search.IsZero(),
		OldestFirst:      v.Get("order") == "oldest",
	}
	p.Conflict = conflictWarning(r.URL.Query(), "data")
	if p.Conflict != "" {
		p.SelectionActions = nil
	}
	p.fillTabs(o, v)
	p.fillMenus(o)
	if n, err := strconv.ParseInt(v.Get("discarded"), 10, 64); err == nil {
		p.Notice = words.Quantity(n, "dead letter") + " discarded. The copies are in the table events.outbox_discarded."
	}
	if err := cmp.Or(filterErr, search.Validate()); err != nil {
		p.FilterError = err.Error()
		if v.Has("find") {
			p.ShowHints = true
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
	if _, unknown := errors.AsType[*inspect.UnknownSubscriberError](err); unknown {
		p.CLICommand = ""
		p.FilterError = err.Error()
		return c.render(w, "events", http.StatusOK, p)
	}
	if err != nil {
		return err
	}

	// If the outbox has a single subscriber, filtering by it also lists delivered events.
	delivered := slices.ContainsFunc(p.Rows, func(e eventRow) bool { return e.State == states.Published })
	p.OnlyUndelivered = f.Subscriber != "" && f.State == states.All && !delivered
	return c.render(w, "events", status, p)
}

// fillMenus fills in the menus of the filter form. Each menu includes the selected value, even if
// that is not a known option.
func (p *eventsPage) fillMenus(o *status.Overview) {
	p.Ages = ageOptions
	if !slices.ContainsFunc(ageOptions, func(a menuOption) bool { return a.Value == p.Age }) {
		p.Ages = append(slices.Clone(ageOptions), menuOption{p.Age, "In the last " + p.Age})
	}
	types := []string{p.Filter.EventType}
	subscribers := []string{p.Filter.Subscriber}
	for _, s := range o.Subscribers {
		types = append(types, s.Types...)
		if p.Filter.State != states.Published { // Published events cannot be filtered by subscriber.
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

// list fills in one page of events, using keyset pagination. The query parameter "after" is the
// last id of the previous page, and "before" is the first id of the next page.
func (p *eventsPage) list(r *http.Request, c *Console, o *status.Overview, v url.Values) error {
	newest := !p.OldestFirst
	page := states.Page{Limit: pageSize, Newest: newest}
	backwards := false
	if id, err := strconv.ParseInt(v.Get("after"), 10, 64); err == nil {
		page.After = &id
	} else if id, err := strconv.ParseInt(v.Get("before"), 10, 64); err == nil {
		page.After = &id
		page.Newest = !newest
		backwards = true
	}
	list, err := c.listEvents(r.Context(), p.Filter, p.Query, page)
	if err != nil {
		return err
	}
	forwards := page
	if backwards {
		slices.Reverse(list.Events)
		forwards = reversed(page, list)
	}
	p.CLICommand = listCommand(p.Filter, p.Query, forwards)
	for _, e := range list.Events {
		p.Rows = append(p.Rows, viewRow(e, o, p.Now))
	}

	pageLink := func(name string, id int64) string {
		q := filterParams(p.Filter)
		if p.OldestFirst {
			q.Set("order", "oldest")
		}
		q.Set(name, fmt.Sprint(id))
		return "events?" + q.Encode()
	}
	further := "" // the link that continues the scan in its own direction
	switch {
	case list.Next == nil:
	case backwards:
		further = pageLink("before", *list.Next)
		p.PrevHref = further
	default:
		further = pageLink("after", *list.Next)
		p.NextHref = further
	}
	switch n := len(p.Rows); {
	case n == 0 || page.After == nil:
	case backwards:
		p.NextHref = pageLink("after", p.Rows[n-1].ID)
	default:
		p.PrevHref = pageLink("before", p.Rows[0].ID)
	}
	q := filterParams(p.Filter)
	if !p.OldestFirst {
		q.Set("order", "oldest")
	}
	p.ReverseHref = "events?" + q.Encode()

	if err := p.count(r, c, page.After == nil && list.Next == nil); err != nil {
		return err
	}
	p.offerWithdrawal()
	p.offerBulk()
	if len(p.Rows) == 0 {
		p.explainEmpty(page.After != nil, further)
	}
	return nil
}

// reversed returns the page that begins where list has ended, and runs in the other direction.
func reversed(page states.Page, list inspect.Listing) states.Page {
	switch {
	case list.Next == nil:
		return states.Page{Newest: !page.Newest}
	case page.Newest:
		return states.Page{After: new(*list.Next - 1)}
	}
	return states.Page{Newest: true, After: new(*list.Next + 1)}
}

// count fills in the number of matching events. It skips the "All" and "Published" tabs, where
// counting would be slow. complete is true if this page already holds all matches.
func (p *eventsPage) count(r *http.Request, c *Console, complete bool) error {
	order := "newest first"
	if p.OldestFirst {
		order = "oldest first"
	}
	p.Shown = words.Count(int64(len(p.Rows))) + " shown, " + order
	if p.Filter.State == states.All || p.Filter.State == states.Published {
		p.Match = "events, " + order
		return nil
	}
	n := len(p.Rows)
	if !complete {
		var err error
		n, complete, err = c.countEvents(r.Context(), p.Filter, status.ProblemsAtMost)
		if err != nil {
			return err
		}
		n = max(n, len(p.Rows)) // The list can reach further than the count.
	}
	p.Count = words.Count(int64(n))
	if !complete {
		p.Count += "+"
	}
	p.Match = matchWords(n)
	p.Shown = fmt.Sprintf("%d of %s, %s", len(p.Rows), p.Count, order)
	return p.countTab(r, c, n, complete)
}

// matchWords returns the words that follow the number of matches.
func matchWords(n int) string {
	if n == 1 {
		return "event matches"
	}
	return "events match"
}

// countTab updates the selected tab's count to agree with a list of n events, because the cached
// overview can be a few seconds old. The "Retrying" and "Dead" tabs count an event once for each
// subscriber, as `outbox status` does.
func (p *eventsPage) countTab(r *http.Request, c *Console, n int, complete bool) error {
	selected := slices.IndexFunc(p.Tabs, func(t tab) bool { return t.State == p.Filter.State })
	if p.Filtered || selected < 0 {
		return nil
	}
	p.Tabs[selected].Count = p.Count
	if n == 0 && complete {
		p.Tabs[selected].Count = ""
	}
	noun := map[states.State]string{states.Retrying: "retry", states.Dead: "dead letter", states.InWithdrawal: "dead letter"}[p.Filter.State]
	if noun == "" || n == 0 || !complete {
		return nil
	}
	parts, err := inspect.FindOldest(r.Context(), c.cfg.DB, p.Filter, n)
	if len(parts) > n {
		p.Tabs[selected].Count = words.Count(int64(len(parts)))
		p.Match += ", with " + words.Quantity(int64(len(parts)), noun) + " among the subscribers"
	}
	return err
}

// Deliveries returns the values of [shownParam] for the rows. A resend has none, because its
// confirmation finds the subscribers.
func (p *eventsPage) Deliveries() []string {
	if p.Filter.State == states.Published {
		return nil
	}
	var parts []states.Part
	for _, row := range p.Rows {
		parts = append(parts, states.PartsOf(row.ID, row.LackedBy)...)
	}
	return encodeParts(states.SortedParts(parts))
}

// listAction is an action on the events of a list.
type listAction struct {
	Text string
	Verb inspect.Verb
}

// listActions holds the actions that the list of each state offers.
var listActions = map[states.State][]listAction{
	states.Retrying:     {{"Retry", inspect.VerbRetry}},
	states.Dead:         {{"Discard", inspect.VerbDiscard}, {"Retry", inspect.VerbRetry}},
	states.InWithdrawal: {{"Discard", inspect.VerbDiscard}, {"Retry", inspect.VerbRetry}},
	states.Published:    {{"Resend", inspect.VerbResend}},
}

// offerBulk adds the actions on all events that match. A filter cannot select events to resend, or
// withdrawn ones to retry.
func (p *eventsPage) offerBulk() {
	suffix := " all " + p.Count + " events…"
	if p.Count == "1" {
		suffix = " this event…"
	}
	for _, action := range p.SelectionActions {
		getsBack := action.Verb == inspect.VerbRetry && p.Filter.State == states.InWithdrawal
		if action.Verb != inspect.VerbResend && !getsBack {
			p.offerOnAll(action.Text+suffix, action.Verb, p.Filter)
		}
	}
}

// offerOnAll adds a button for an action on all matches of f, which leads back to this list.
func (p *eventsPage) offerOnAll(text string, verb inspect.Verb, f inspect.Filter) {
	b := filterButton(text, verb, f)
	b.Href += "&" + listParam + "=" + url.QueryEscape(p.ListQuery)
	p.BulkActions = append(p.BulkActions, b)
}

// explainEmpty fills in the message for a page without rows. paged is true unless it is the first.
// further continues a scan that has run out of time, and is empty otherwise.
func (p *eventsPage) explainEmpty(paged bool, further string) {
	everywhere := filterParams(p.Filter)
	everywhere.Set("state", string(states.All))
	switch {
	case further != "":
		p.EmptyTitle = "Nothing found so far"
		p.EmptyText = "The search has paused before it reached all events."
		p.EmptyButtons = []button{{Text: "Search further", Href: further}}
	case paged:
		p.EmptyTitle = "No more events"
		p.EmptyText = "Other pages of this list may have some."
		p.EmptyButtons = []button{{Text: "First page", Href: "events?" + p.ListQuery}}
	case p.Filtered:
		p.EmptyTitle = "Nothing matches"
		p.EmptyText = "There are no " + p.Filter.String() + "."
		if p.Filter.State != states.All {
			p.EmptyButtons = []button{{Text: "Search in all states", Href: "events?" + everywhere.Encode()}}
		}
	default:
		p.EmptyTitle = map[states.State]string{
			states.Pending:   "No event is pending",
			states.Held:      "No event is held",
			states.Retrying:  "No event is retrying",
			states.Dead:      "There are no dead letters",
			states.Published: "There are no published events",
		}[p.Filter.State]
		p.EmptyTitle = cmp.Or(p.EmptyTitle, "There are no events")
		p.EmptyText = "Events appear here while they are in this state."
		if p.Filter.State == states.All {
			p.EmptyText = "The outbox has no events."
		}
	}
}

// viewRow condenses the deliveries of e into one row. It shows the highest attempt count, the first
// error and the earliest retry.
func viewRow(e states.Event, o *status.Overview, now time.Time) eventRow {
	e = states.WithoutMirror(e)
	v := eventRow{
		Event:       e,
		Error:       e.LastError,
		MaxAttempts: o.Rates.MaxAttemptsOf(""),
		BlockedText: "waits for",
	}
	if e.State == states.Published {
		v.Error = ""
	}

	if e.Withdrawal != nil {
		v.Error = withdrawnBy(e.Withdrawal)
	}
	v.State = shownState(e)

	next := e.NextRetryAt
	var undelivered []string
	for _, l := range failuresFirst(e.LackedBy) { // one for each subscriber that has not received the event
		if l.Withdrawal != nil {
			l.LastError = withdrawnBy(l.Withdrawal)
		}
		if l.Behind != 0 && (v.BlockedBy == 0 || v.BlockedBy == l.Behind) {
			v.BlockedBy = l.Behind
			v.BlockedText = l.Subscriber + " waits for"
		}
		if l.Attempts > 0 && l.Attempts >= v.Attempts {
			v.Attempts = l.Attempts
			v.MaxAttempts = o.Rates.MaxAttemptsOf(l.Subscriber)
		}
		undelivered = append(undelivered, l.Subscriber)
		if l.LastError != "" && v.Error != "" && l.LastError != e.LastError && l.Subscriber != "" && l.Withdrawal == nil {
			v.AlsoFailed = append(v.AlsoFailed, l.Subscriber)
		}
		if l.LastError != "" && v.Error == "" {
			v.Error = l.LastError
			if l.Subscriber != "" {
				v.Error = l.Subscriber + ": " + l.LastError
			}
		}
		if l.State == states.Retrying && (next == nil || l.NextRetryAt != nil && l.NextRetryAt.Before(*next)) {
			next = l.NextRetryAt
		}
	}

	if e.State == states.Waiting && v.BlockedBy == 0 {
		v.Error = "not yet delivered to " + strings.Join(undelivered, ", ")
	}
	if e.State == states.Retrying {
		v.Next = timeUntil(next, now)
	}
	if e.State != states.Held && e.State != states.Waiting {
		v.BlockedBy = 0
	}
	return v
}

// fillTabs adds a tab for each state, which keeps the filter, the search and the order in v. Only
// an unfiltered list has counts, because they refer to the whole outbox.
func (p *eventsPage) fillTabs(o *status.Overview, v url.Values) {
	add := func(name string, state states.State, n states.Number) {
		q := listQuery(v)
		q.Set("state", string(state))
		if state == states.Published {
			q.Del("subscriber") // That filter selects undelivered events.
		}
		t := tab{Name: name, Href: "events?" + q.Encode(), State: state}
		if !p.Filtered && n != (states.Number{}) {
			t.Count = n.String()
		}
		p.Tabs = append(p.Tabs, t)
	}
	add("All", states.All, states.Number{})
	for _, state := range []states.State{states.Pending, states.Held, states.Retrying, states.Dead} {
		add(stateLabel(state), state, countOf(o, state))
	}
	if n := countOf(o, states.InWithdrawal); n.N > 0 || p.Filter.State == states.InWithdrawal {
		add("Withdrawn", states.InWithdrawal, n)
	}
	add("Published", states.Published, states.Number{})
}

// redirect responds with 303 See Other. Unlike http.Redirect it keeps the URL relative, so that the
// console works under any prefix.
func redirect(w http.ResponseWriter, to string) error {
	w.Header().Set("Location", to)
	w.WriteHeader(http.StatusSeeOther)
	return nil
}
