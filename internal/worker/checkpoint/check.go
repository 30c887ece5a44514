package checkpoint

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// Check compares the checkpoints of some subscribers with the table and the sequence, before a
// worker reads by them. If ids have come again, it forgets the checkpoints of all groups, and
// reports that. It reads two pages for each subscriber.
//
// One of those pages is the sweep's next slice. So the sweep gets through the table even if each
// run of a worker is short.
func Check(ctx context.Context, q *eventsdb.Queries, sequence string, subscribers []string, pageSize func() int64) (forgotten bool, err error) {
	var moved eventsdb.SaveSweepParams
	for _, name := range subscribers {
		result, err := q.CheckCheckpoint(ctx, eventsdb.CheckCheckpointParams{Subscriber: name, Sequence: sequence, Most: int32(pageSize())})
		if errors.Is(err, pgx.ErrNoRows) { // it is not registered yet
			continue
		}
		if err != nil {
			return false, fmt.Errorf("check the checkpoint of %s: %w", name, err)
		}
		if result.Wrong {
			return true, q.ForgetCheckpoints(ctx)
		}
		if result.Swept != result.WasSwept {
			moved.Names = append(moved.Names, name)
			moved.Swept = append(moved.Swept, result.Swept)
		}
	}
	if len(moved.Names) == 0 {
		return false, nil
	}
	return false, q.SaveSweep(ctx, moved)
}
