package console

import (
	"context"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

// A withdrawn delivery is stored as a dead letter, and package inspect lists it as one. The console
// shows it only as withdrawn, because the actions on all dead letters skip it.

// listEvents fills a page of a list or search, as far as the request's time allows.
func (c *Console) listEvents(ctx context.Context, f inspect.Filter, q search.Query, page states.Page) (inspect.Listing, error) {
	return inspect.Scan{
		Filter:        f,
		Query:         q,
		Page:          page,
		SkipWithdrawn: f.State == states.Dead,
		Continue:      func(inspect.Listing) bool { return mayScanOn(ctx) },
	}.Fill(ctx, c.cfg.DB)
}

// countEvents is [inspect.Count] for the events of [Console.listEvents].
func (c *Console) countEvents(ctx context.Context, f inspect.Filter, limit int) (n int, complete bool, err error) {
	err = inspect.WithScan(ctx, c.cfg.DB, f, func(r *states.Roster, filter states.Filter) error {
		filter.SkipWithdrawn = f.State == states.Dead
		next, err := r.ScanParts(ctx, filter, states.Page{Limit: limit}, inspect.LookAtMost, func(states.Event) { n++ })
		complete = next == nil
		return err
	})
	return n, complete, err
}

// lessWithdrawn subtracts the withdrawn deliveries from a count of dead letters.
func lessWithdrawn(dead states.Number, withdrawn int64) states.Number {
	dead.N = max(0, dead.N-withdrawn)
	return dead
}
