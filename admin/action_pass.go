package admin

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Pass turns retrying deliveries into dead letters, which unblocks the later events of their
// aggregates. It skips deliveries in any other state, and returns the number of new dead letters.
// Each [Part] identifies one delivery: use [Find] or [Choose] to get them.
//
// Pass gives up ordering: if such a dead letter is retried, it arrives after the events that
// overtook it.
func Pass(ctx context.Context, db DB, parts []Part, o Order) (passed int, err error) {
	defer wrapError(&err, "pass")
	pass := func(q *eventsdb.Queries, p partBatch) (passed []Part, err error) {
		if err := q.AwaitOldWorkers(ctx, pgnames.OwedLock); err != nil {
			return nil, err
		}
		failed, err := lockFailed(ctx, q, p, false)
		if err != nil {
			return nil, err
		}
		deadIDs, err := q.PassEvents(ctx, failed)
		if err != nil {
			return nil, err
		}

		if err := q.LockParts(ctx, eventsdb.LockPartsParams(p)); err != nil {
			return nil, err
		}
		owed, err := q.PassOwed(ctx, eventsdb.PassOwedParams(p))
		for _, id := range deadIDs {
			passed = append(passed, Part{Event: id})
		}
		for _, o := range owed {
			passed = append(passed, Part{o.OutboxID, o.Subscriber})
		}
		return passed, err
	}
	return o.applyInBatches(ctx, db, uuid.New(), VerbPass, parts, pass)
}
