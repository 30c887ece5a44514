package console

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// find handles the search box. If text identifies an event or an aggregate, find redirects to it.
// Any other text starts a search.
func (c *Console) find(w http.ResponseWriter, r *http.Request, text string) error {
	place, err := inspect.Locate(r.Context(), c.cfg.DB, text)
	switch {
	case errors.Is(err, inspect.ErrNotFound):
		return c.showList(w, r, searchFor(text))
	case err != nil:
		return err
	case place.Event != 0:
		return redirect(w, eventLink(place.Event))
	}
	key := strings.TrimPrefix(text, place.AggregateType+"/")
	key = cmp.Or(event.OwnKey(place.AggregateType, place.AggregateID, key), place.AggregateID.String())
	return redirect(w, aggregateLink(place.AggregateType+"/"+key))
}

// searchFor returns the query parameters to search for text: in the payloads if it has the form
// PATH=VALUE, and as a correlation id otherwise. A trailing "=" does not count, because it can be
// the padding of a base64 id.
func searchFor(text string) url.Values {
	if strings.Contains(strings.TrimRight(text, "="), "=") {
		return url.Values{"find": {text}, "data": {text}}
	}
	return url.Values{"find": {text}, "correlation-id": {text}}
}
