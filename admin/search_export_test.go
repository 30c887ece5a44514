package admin

import (
	"context"
	"time"
)

// SearchWithin is [Search] with other limits of a step.
func SearchWithin(ctx context.Context, db DB, f Filter, q Query, p Page, events int64, timeout time.Duration) (SearchResult, error) {
	return searchWithin(ctx, db, f, q, p, stepLimits{events, timeout})
}
