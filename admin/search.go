package admin

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

// Query holds the conditions that [Search] tests payloads against. An event must match every field
// that is set.
//
// Query is separate from [Filter] because searched values can be personal data: the audit record of
// an action stores its filter, out of the reach of [Erase]. To act on the result of a search, pass
// the ids to [Choose].
type Query struct {
	// CorrelationID must equal the metadata.correlation_id of the event's envelope.
	CorrelationID string
	// Data holds up to 16 conditions of the form PATH=VALUE, such as "customer.id=17".
	//
	// A path starts at the envelope's data, or at the root of a payload that is not an envelope.
	// Quote a field name that contains a dot. An array matches if one of its elements does. The
	// value 17 matches both the number and the string, while "17" in quotes matches only the
	// string.
	Data []string
}

// IsZero reports whether q has no conditions.
func (q Query) IsZero() bool { return q.CorrelationID == "" && len(q.Data) == 0 }

// Validate returns an error if q is malformed. The error never quotes the searched values.
func (q Query) Validate() error {
	if !pgvalue.IsText(q.CorrelationID) {
		return errors.New("a correlation id must be UTF-8 text without NUL")
	}
	_, _, err := search.CompileConditions(q.Data)
	return err
}

// SearchResult is the result of one step of a search.
type SearchResult struct {
	// Listing holds the matches. Its Next is nil when no event is left to search.
	Listing
	// Searched counts the events that this step has searched, whether they match or not.
	Searched int64
	// Reached is when the last searched event occurred. It is nil if no event was searched, or if
	// that time is infinite.
	Reached *time.Time
}

// Search runs one step of a search for the events that match both f and q, and returns them without
// payloads. Here, f.State defaults to [All].
//
// Payloads are not indexed, so each step is bounded. It ends when the page is full, after about
// 100,000 events, or after 300 ms plus the time to finish the current payload. To continue, pass
// the result's Next as [Page].After.
func Search(ctx context.Context, db DB, f Filter, q Query, p Page) (SearchResult, error) {
	return searchWithin(ctx, db, f, q, p, search.Limits{Events: 100_000, Timeout: 300 * time.Millisecond})
}

// searchWithin is [Search] with explicit limits, which tests lower.
func searchWithin(ctx context.Context, db DB, f Filter, q Query, p Page, limits search.Limits) (result SearchResult, err error) {
	defer wrapError(&err, "search events")
	if err := errors.Join(f.Validate(), q.Validate(), p.validate()); err != nil {
		return SearchResult{}, err
	}

	f.State = cmp.Or(f.State, All)
	result.Events = []Event{}
	err = withScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		step := search.Step{Roster: r, Filter: filter, Query: search.Query(q), Page: states.Page(p), Limits: limits}
		err := step.Run(ctx)
		result.Events = append(result.Events, convertAll(step.Result.Events, eventOf)...)
		result.Next = step.Result.Next
		result.Searched = step.Result.Searched
		result.Reached = step.Result.Reached
		if err != nil {
			return err
		}
		return completePage(ctx, r, f, p, result.Events)
	})
	return result, err
}
