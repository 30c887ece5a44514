package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/db/eventsdb"
)

// ErrCopy means that `outbox protect` has declared another Neon endpoint to be production.
var ErrCopy = errors.New("this database is a copy of production, so its events are not delivered")

// CheckEndpoint returns [ErrCopy] if production is declared, and the server is not that endpoint.
func CheckEndpoint(ctx context.Context, q *eventsdb.Queries) error {
	endpoints, err := q.Endpoints(ctx)
	if err != nil {
		return fmt.Errorf("read events.outbox_meta: %w", err)
	}
	if endpoints.Production == "" || endpoints.Production == endpoints.Server {
		return nil
	}
	return fmt.Errorf("%w: its endpoint is %q, not %q; run `outbox reset-copy`, or `outbox protect` if production has moved here",
		ErrCopy, endpoints.Server, endpoints.Production)
}
