package console

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
)

// describeConflict returns a sentence about each parameter that has different values, or "" if
// there is none. lists names the parameters that may have several values.
func describeConflict(v url.Values, lists ...string) (text string) {
	for _, name := range slices.Sorted(maps.Keys(v)) {
		differs := func(value string) bool { return value != v.Get(name) }
		if !slices.Contains(lists, name) && slices.ContainsFunc(v[name], differs) {
			text += "The parameter “" + name + "” has several values. "
		}
	}
	return text
}

// conflictWarning returns the warning for a page that only reads, or "". See [describeConflict].
func conflictWarning(v url.Values, lists ...string) string {
	conflict := describeConflict(v, lists...)
	if conflict == "" {
		return ""
	}
	return conflict + "This page uses only the first value, and offers no actions."
}

// checkActionParams rejects parameters that an action could not use in full.
func checkActionParams(v url.Values, lists ...string) error {
	if conflict := describeConflict(v, lists...); conflict != "" {
		return &pageError{http.StatusBadRequest, "Conflicting parameters", conflict + nothingChanged + " Run one action for each value."}
	}
	return checkText(v)
}

// actionQuery returns the query parameters of a page that prepares an action. Unlike
// [url.URL.Query] it does not skip a malformed parameter, because that would widen a filter.
func actionQuery(r *http.Request) (url.Values, error) {
	v, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, &pageError{http.StatusBadRequest, "Invalid link", "Its parameters cannot be read: " + err.Error() + "."}
	}
	return v, checkActionParams(v, "id", shownParam)
}
