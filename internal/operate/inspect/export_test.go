package inspect

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
)

// FindInPages is like [FindOldest], but lets tests choose the page size.
func FindInPages(ctx context.Context, db transaction.DB, f Filter, limit, pageSize int) ([]states.Part, error) {
	return scanInPages(ctx, db, (*states.Roster).ScanParts, f, limit, pageSize)
}

// SearchWithin is like [Search], but lets tests choose the limits of a step.
func SearchWithin(
	ctx context.Context, db transaction.DB, f Filter, q search.Query, p states.Page, events int64, timeout time.Duration,
) (SearchResult, error) {
	return searchWithin(ctx, db, f, q, p, search.Limits{Events: events, Timeout: timeout})
}
