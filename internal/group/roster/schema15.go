// Only workers and roles of schema 15 need this file.

package roster

import (
	"context"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// isOfSchema15 reports whether such a worker has registered r. They record no types.
func (r record) isOfSchema15() bool { return r.status != unregistered && r.types == nil }

// renameAttempts updates the history of attempts, unless the role has only the grants of schema 15.
func renameAttempts(ctx context.Context, q *eventsdb.Queries, name, newName string) error {
	allowed, err := q.MayRenameAttempts(ctx)
	if err != nil || !allowed {
		return err
	}
	return q.RenameAttempts(ctx, eventsdb.RenameAttemptsParams{Name: name, NewName: newName})
}
