package console

import (
	"cmp"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/operate/status"
)

// cataloguePage lists the recent event types, with their publishers and subscribers.
type cataloguePage struct {
	layout
	Lead     string
	Rows     []eventTypeRow
	Misspelt []status.UnseenType // the unseen types that resemble a seen one
	Unseen   []status.UnseenType // the other unseen types
}

// eventTypeRow is one row of the catalogue.
type eventTypeRow struct {
	status.EventType
	To              []typeSubscriber
	Chart           template.HTML
	Rate            string // handler calls per minute, averaged over the subscribers
	AllHref         string
	UnpublishedHref string
}

// typeSubscriber is a subscriber of an event type.
type typeSubscriber struct {
	Name string
	Bad  bool // whether its receiver is unavailable or its deliveries are failing
}

func (c *Console) showCatalogue(w http.ResponseWriter, r *http.Request) error {
	types, _, err := status.Catalogue(r.Context(), c.cfg.DB)
	if err != nil {
		return err
	}
	unseen, err := status.UnseenTypes(r.Context(), c.cfg.DB)
	if err != nil {
		return err
	}
	o, err := c.overview.get(r.Context(), c.cfg.DB, longMaxAge)
	if err != nil {
		return err
	}

	p := &cataloguePage{
		layout: layout{Title: "Catalogue", Section: "Catalogue", Now: time.Now().UTC()},
		Lead:   "Event types of the last 30 days. Those that need attention come first.",
	}
	p.Conflict = conflictWarning(r.URL.Query())
	onlySubscriber := r.URL.Query().Get("subscriber")
	if onlySubscriber != "" {
		p.Lead = "Event types that " + onlySubscriber + " subscribes to."
	}
	for _, u := range unseen {
		if onlySubscriber != "" && u.Subscriber != onlySubscriber {
			continue
		}
		if u.Similar != "" {
			p.Misspelt = append(p.Misspelt, u)
		} else {
			p.Unseen = append(p.Unseen, u)
		}
	}
	failing := make(map[string]bool)
	for _, s := range o.Subscribers {
		failing[s.Name] = s.AwaySince != nil || s.FailsSince != nil && s.Failing > 0
	}
	for _, t := range types {
		if onlySubscriber == "" || slices.Contains(t.Subscribers, onlySubscriber) {
			p.Rows = append(p.Rows, viewType(t, failing))
		}
	}
	slices.SortStableFunc(p.Rows, func(a, b eventTypeRow) int { return cmp.Compare(b.severity(), a.severity()) })
	return c.render(w, "catalogue", http.StatusOK, p)
}

func viewType(t status.EventType, failing map[string]bool) eventTypeRow {
	v := eventTypeRow{
		EventType:       t,
		Rate:            perMinute(t.Calls.All.Now() / float64(max(1, len(t.Subscribers)))),
		AllHref:         "events?state=all&type=" + url.QueryEscape(t.Name),
		UnpublishedHref: "events?state=unpublished&type=" + url.QueryEscape(t.Name),
	}
	for _, s := range t.Subscribers {
		v.To = append(v.To, typeSubscriber{s, failing[s]})
	}
	v.Chart = chart(t.Name+": "+v.Rate+" events per minute", chartSeries{"soft", false, &t.Calls.All}, chartSeries{"bad", false, &t.Calls.Failed})
	return v
}

// severity ranks how urgently a type needs attention. A type without subscribers ranks highest,
// because that is usually a typo.
func (t *eventTypeRow) severity() int {
	switch {
	case len(t.To) == 0:
		return 4
	case slices.ContainsFunc(t.To, func(r typeSubscriber) bool { return r.Bad }):
		return 3
	case slices.Max(t.Calls.Failed[:]) > 0:
		return 2
	case t.Unpublished > 0:
		return 1
	}
	return 0
}
