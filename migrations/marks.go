package migrations

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// reissued finds the ids that named other events before a swap. Its verb is the former table.
const reissued = `SELECT o.id FROM events.outbox o JOIN %s e ON e.id = o.id
	WHERE (o.aggregate_id, o.occurred_at) IS DISTINCT FROM (e.aggregate_id, e.occurred_at) AND EXISTS (SELECT FROM events.outbox_mark)`

// distrustMarks clears the bits that can belong to an earlier event with the same id. After a swap,
// the former table says which ones do. Without that table, any unpublished event can be a new one.
func (r *repairer) distrustMarks(ctx context.Context) error {
	doubtful := eventsdb.PossiblyReissued
	former, err := eventsdb.New(r.conn).FormerTable(ctx)
	if err == nil {
		doubtful = fmt.Sprintf(reissued, former.Name)
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	var cleared []eventsdb.ClearMarksRow
	err = r.transact(ctx, func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, doubtful)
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
		r.done(fmt.Sprintf("subscriber %q may get %s twice, because ids may have been given again; restart running workers",
			c.Subscriber, words.Events(c.Events, "event")))
	}
	return nil
}

// forgetOrphanedMarks clears the bits of events that are gone. After a swap it waits for the new
// foreign key: until then, [repairer.rescueOwed] needs the bits of the former table's events.
func (r *repairer) forgetOrphanedMarks(ctx context.Context) error {
	if _, err := eventsdb.New(r.conn).FormerTable(ctx); !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	return r.run(ctx, eventsdb.ForgetOrphanedMarks, eventsdb.ForgetEmptyMarks)
}

// repairMarks is for events that were removed while no trigger cleared their bits. An event can get
// such an id at any moment, so the bits without events go between two looks at the others.
func (r *repairer) repairMarks(ctx context.Context) error {
	err := r.distrustMarks(ctx)
	if err != nil {
		return err
	}
	if err := r.forgetOrphanedMarks(ctx); err != nil {
		return err
	}
	err = r.distrustMarks(ctx)
	if err != nil {
		return err
	}
	return r.run(ctx, eventsdb.ForgetCheckpoints)
}

// marksRewound reports whether the sequence has yet to give out an id that has a bit.
func marksRewound(ctx context.Context, q *eventsdb.Queries) (bool, error) {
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
