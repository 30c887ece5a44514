package migrations

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// A mark is a bit in events.outbox_mark, which records that a subscriber is done with an event id.
// Ids can be reused after a restore, or after a table swap, in which an administrator replaces
// events.outbox with a copy. Old marks would then make new events count as delivered. This file
// clears such marks.

// selectReusedIDs finds the ids that belonged to different events before a table swap. %s is the
// former table.
const selectReusedIDs = `SELECT o.id FROM events.outbox o JOIN %s e ON e.id = o.id
	WHERE (o.aggregate_id, o.occurred_at) IS DISTINCT FROM (e.aggregate_id, e.occurred_at) AND EXISTS (SELECT FROM events.outbox_mark)`

// clearSuspectMarks clears the marks that may belong to an earlier event with the same id. After a
// table swap, the former table shows exactly which ids were reused. Without that table, every
// unpublished event is suspect.
func (r *repairer) clearSuspectMarks(ctx context.Context) error {
	suspectQuery := eventsdb.PossiblyReissued
	former, err := eventsdb.New(r.conn).FormerTable(ctx)
	if err == nil {
		suspectQuery = fmt.Sprintf(selectReusedIDs, former.Name)
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return err
	}

	var cleared []eventsdb.ClearMarksRow
	err = r.transact(ctx, func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, suspectQuery)
		ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		if err != nil {
			return err
		}
		cleared, err = eventsdb.New(tx).ClearMarks(ctx, ids)
		return err
	})
	if err != nil {
		return err
	}
	for _, c := range cleared {
		r.done(fmt.Sprintf("subscriber %q may get %s twice, because ids may have been reused; restart running workers",
			c.Subscriber, words.Quantity(c.Events, "event")))
	}
	return nil
}

// deleteOrphanedMarks clears the marks of events that no longer exist. After a table swap it does
// nothing until the foreign key points to the new table, because [repairer.restoreUndelivered]
// still needs the marks of the former table's events.
func (r *repairer) deleteOrphanedMarks(ctx context.Context) error {
	if _, err := eventsdb.New(r.conn).FormerTable(ctx); !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	return r.run(ctx, eventsdb.ForgetOrphanedMarks, eventsdb.ForgetEmptyMarks)
}

// repairMarks clears the stale marks of events that were deleted while no trigger cleared their
// marks. A new event can reuse such an id at any moment, so the existing events are checked both
// before and after the orphaned marks are deleted.
func (r *repairer) repairMarks(ctx context.Context) error {
	if err := r.clearSuspectMarks(ctx); err != nil {
		return err
	}
	if err := r.deleteOrphanedMarks(ctx); err != nil {
		return err
	}
	if err := r.clearSuspectMarks(ctx); err != nil {
		return err
	}
	return r.run(ctx, eventsdb.ForgetCheckpoints)
}

// hasMarksAboveSequence reports whether an id that the sequence has not allocated yet is already
// marked.
func hasMarksAboveSequence(ctx context.Context, q *eventsdb.Queries) (bool, error) {
	sequence, err := q.IDSequence(ctx)
	if errors.Is(err, pgx.ErrNoRows) || err == nil && !sequence.Readable {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	faults, err := q.MarkFaults(ctx, sequence.Name)
	return faults.Rewound, err
}
