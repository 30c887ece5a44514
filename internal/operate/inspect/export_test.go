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

// SearchWithin runs one step of a search, with the given limits.
func SearchWithin(
	ctx context.Context, db transaction.DB, f Filter, q search.Query, p states.Page, events int64, timeout time.Duration,
) (Listing, error) {
	return Scan{Filter: f, Query: q, Page: p}.step(ctx, db, search.Limits{Events: events, Timeout: timeout})
}
