package inspect

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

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
// payloads. Here, f.State defaults to [states.All].
//
// Payloads are not indexed, so each step is bounded. It ends when the page is full, after about
// 100,000 events, or after 300 ms plus the time to finish the current payload. To continue, pass
// the result's Next as [states.Page].After.
func Search(ctx context.Context, db transaction.DB, f Filter, q search.Query, p states.Page) (SearchResult, error) {
	return searchWithin(ctx, db, f, q, p, search.Limits{Events: 100_000, Timeout: 300 * time.Millisecond})
}

// searchWithin is [Search] with explicit limits, which tests lower.
func searchWithin(ctx context.Context, db transaction.DB, f Filter, q search.Query, p states.Page, limits search.Limits) (result SearchResult, err error) {
	defer errtext.Wrap(&err, "search events")
	if err := errors.Join(f.Validate(), q.Validate(), p.Validate()); err != nil {
		return SearchResult{}, err
	}

	f.State = cmp.Or(f.State, states.All)
	result.Events = []states.Event{}
	err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		step := search.Step{Roster: r, Filter: filter, Query: q, Page: p, Limits: limits}
		err := step.Run(ctx)
		result.Events = append(result.Events, step.Result.Events...)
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
