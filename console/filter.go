package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// zeroUnits shortens a formatted duration, such as 1h0m0s to 1h.
var zeroUnits = strings.NewReplacer("h0m0s", "h", "m0s", "m")

// filterParams encodes f as query parameters, which are named after the flags of `outbox events
// list`.
func filterParams(f inspect.Filter) url.Values {
	v := url.Values{}
	set := func(name, value string) {
		if value != "" {
			v.Set(name, value)
		}
	}
	set("state", string(f.State))
	set("type", f.EventType)
	set("aggregate", f.Aggregate())
	set("subscriber", f.Subscriber)
	set("error-contains", f.ErrorContains)
	for name, d := range map[string]time.Duration{"older-than": f.OlderThan, "newer-than": f.NewerThan} {
		if d > 0 {
			set(name, zeroUnits.Replace(d.String()))
		}
	}
	return v
}

// filterButton returns a button that leads to the confirmation of an action on all matches of f.
func filterButton(text string, verb inspect.Verb, f inspect.Filter) button {
	v := filterParams(f)
	v.Set("do", string(verb))
	return button{Text: text, Href: "confirm?" + v.Encode(), Writes: true}
}

// aggregateLink returns the URL that lists all events of an aggregate, such as order/17.
func aggregateLink(name string) string {
	return "events?" + url.Values{"state": {string(states.All)}, "aggregate": {name}}.Encode()
}

// noLimit matches an empty or zero duration. A filter accepts that as "no limit", while the parser
// of CLI flags rejects it.
var noLimit = regexp.MustCompile(`^(0[0.]*[a-zµ]*)*$`)

// parseActionFilter parses the filter of an action. It rejects search parameters, because a filter
// cannot express them, and ignoring them would select more events than the list showed.
func parseActionFilter(v url.Values) (inspect.Filter, error) {
	if !parseSearch(v).IsZero() {
		return inspect.Filter{}, errors.New("an action cannot search: select the events in the result of the search")
	}
	return parseListFilter(v)
}

// parseListFilter parses the query parameters of a list, except those that [parseSearch] handles.
func parseListFilter(v url.Values) (f inspect.Filter, err error) {
	f = inspect.Filter{
		State:         cmp.Or(states.State(v.Get("state")), states.All),
		EventType:     v.Get("type"),
		Subscriber:    v.Get("subscriber"),
		ErrorContains: strings.TrimSpace(v.Get("error-contains")),
	}
	if text := strings.TrimSpace(v.Get("aggregate")); text != "" {
		if err := f.SetAggregate(text); err != nil {
			return f, fmt.Errorf("%q %w", text, err)
		}
	}
	for name, to := range map[string]*time.Duration{"older-than": &f.OlderThan, "newer-than": &f.NewerThan} {
		text := v.Get(name)
		if noLimit.MatchString(text) {
			continue
		}
		*to, err = values.Duration(text)
		if err != nil {
			return f, fmt.Errorf("%q is not a duration, such as 15m, 24h or 7d", text)
		}
	}
	return f, f.Validate()
}

// filterFlags returns the flags of `outbox events` that select the events matching f.
func filterFlags(f inspect.Filter) (text string) {
	for _, name := range []string{"state", "type", "aggregate", "subscriber", "error-contains", "older-than", "newer-than"} {
		text += words.Flag(name, filterParams(f).Get(name))
	}
	return text
}
