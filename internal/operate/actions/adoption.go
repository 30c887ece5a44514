package actions

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// errOwnPoller rejects renaming [groups.OwnPoller]. After a rename, the groups would wait for the
// poller forever.
var errOwnPoller = errors.New(groups.OwnPoller + " stands for your own poller: stop that, " +
	"and retire it with `outbox subscriber forget " + groups.OwnPoller + "`")

// releaseAdopted extends a retry to the subscribers that have skipped an adopted dead letter. It
// takes the row failures in failed, and the parts of p that name the retired poller. It adds the
// deliveries that the subscribers will attempt to r.
func (r *retryResult) releaseAdopted(ctx context.Context, q *eventsdb.Queries, p partBatch, failed []int64) error {
	adopted := eventsNaming(p, groups.OwnPoller)
	if len(adopted)+len(failed) == 0 {
		return nil
	}
	released, err := q.ReleaseWithheld(ctx, slices.Concat(failed, adopted))
	if err != nil {
		return err
	}
	for _, d := range released {
		if !slices.Contains(failed, d.ID) { // A row failure stands for all of its deliveries.
			r.parts = append(r.parts, states.Part{Event: d.ID, Subscriber: d.Name})
		}
	}
	ended, err := q.EndAdopted(ctx, adopted)
	for _, e := range ended {
		if e.Unclaimed {
			r.unclaimed++
		} else {
			r.count++
		}
	}
	return err
}
