package console

import (
	"net/url"

	"github.com/outbox/outbox/internal/operate/states"
)

// listParam carries the query of a list through an action, so that the operator returns to that
// list. It can contain a searched value, so it must not be logged or recorded.
const listParam = "list"

// listQuery returns the parameters of v that define a list of events. It omits the paging position,
// because an action can leave that page empty.
func listQuery(v url.Values) url.Values {
	list := url.Values{}
	for _, name := range []string{
		"state", "type", "aggregate", "subscriber", "error-contains", "older-than", "newer-than",
		"order", "data", "correlation-id", "payload",
	} {
		for _, value := range v[name] {
			if value != "" {
				list.Add(name, value)
			}
		}
	}
	return list
}

// listBehind returns the query of the list at which the action with the parameters v began. Without
// [listParam], that is the list of the action's own filter.
func listBehind(v url.Values) url.Values {
	if !v.Has(listParam) {
		return listQuery(v)
	}
	carried, _ := url.ParseQuery(v.Get(listParam)) // A malformed parameter only widens a list.
	return listQuery(carried)
}

// backLink returns the URL of the page that leads to the confirmation with the parameters v.
func backLink(v url.Values, firstEvent int64) string {
	switch {
	case v.Has("error-class"):
		return "failures?" + classQuery(v.Get("subscriber"), states.State(v.Get("state")), v.Get("error-class"))
	case len(v["id"]) == 1 && !v.Has(listParam):
		return eventLink(firstEvent)
	}
	return "events?" + listBehind(v).Encode()
}

// deadLettersLink returns the URL of the dead letters that match the list behind an action.
func deadLettersLink(v url.Values) string {
	list := listBehind(v)
	if list.Get("state") != string(states.InWithdrawal) {
		list.Set("state", string(states.Dead))
	}
	return "events?" + list.Encode()
}
