package checkpoint

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/timeout"
)

// Check validates the checkpoints of the given subscribers against the table and the sequence,
// before a worker relies on them. If ids have been reused, as after a restore, it discards the
// checkpoints of all groups and reports true.
//
// Check reads two pages of events per subscriber. One page continues the sweep, the slow background
// scan for events that a checkpoint has missed. So the sweep eventually covers the table even if
// workers only ever run briefly.
func Check(ctx context.Context, q *eventsdb.Queries, sequence string, subscribers []string, pageSize int64) (discarded bool, err error) {
	s := newSweep(sequence, subscribers)
	for _, p := range s.next {
		timeout.Progress(ctx)
		p.Most = int32(pageSize)
		result, err := q.CheckCheckpoint(ctx, p)
		if errors.Is(err, pgx.ErrNoRows) { // The subscriber is not registered yet.
			continue
		}
		if err != nil {
			return false, fmt.Errorf("check the checkpoint of %s: %w", p.Subscriber, err)
		}
		if result.Wrong {
			return true, q.ForgetCheckpoints(ctx)
		}
		if result.Swept != result.WasSwept {
			s.unsaved[p.Subscriber] = result.Swept
		}
	}
	return false, s.save(ctx, q)
}
