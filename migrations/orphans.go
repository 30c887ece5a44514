package migrations

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// copyBack copies the published events that some subscriber has not received into events.outbox. It
// reads them from the former table: the one that an administrator has replaced with a copy, in a
// table swap. The format arguments are the former table and its columns.
//
// rule:pending
const copyBack = `INSERT INTO events.outbox (%[2]s) OVERRIDING SYSTEM VALUE
	SELECT %[2]s FROM %[1]s e
	WHERE e.published_at IS NOT NULL AND NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = e.id)
	  AND e.id IN (SELECT w.outbox_id FROM events.outbox_owed w
	               UNION ALL
	               SELECT l.id FROM %[1]s l
	               JOIN events.outbox_owed w ON w.aggregate_type = l.aggregate_type AND w.aggregate_id = l.aggregate_id AND w.onward AND w.outbox_id < l.id
	               UNION ALL
	               SELECT l.id FROM %[1]s l
	               JOIN events.outbox_subscriber s ON s.group_name <> '' AND l.event_type LIKE ANY (s.patterns) AND l.published_at >= s.since
	               LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = l.id >> 10
	               WHERE COALESCE(get_bit(m.bits, (l.id & 1023)::int), 0) = 0)`

// restoreUndelivered copies back the undelivered events that a table swap left in the former table.
// Their published_at is set, so they looked finished to the administrator who replaced the table.
func (r *repairer) restoreUndelivered(ctx context.Context) error {
	former, err := eventsdb.New(r.conn).FormerTable(ctx)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	var copied int64
	err = r.transact(ctx, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, fmt.Sprintf(copyBack, former.Name, former.Columns))
		copied = tag.RowsAffected()
		return err
	})
	if err == nil && copied > 0 {
		r.done(fmt.Sprintf("copied %s back from %s, for subscribers that are behind", words.Quantity(copied, "event"), former.Name))
	}
	return err
}

// repairOrphans resolves the rows of table that would violate its foreign key. Usually it deletes
// the rows whose events no longer exist.
func (r *repairer) repairOrphans(ctx context.Context, table string) error {
	switch table {
	case "outbox_attempt":
		return r.run(ctx, eventsdb.ForgetOrphanedAttempts)
	case "outbox_owed":
		if err := r.deleteOrphanedMarks(ctx); err != nil {
			return err
		}
		return r.deleteOrphanedOwed(ctx)
	case "outbox_mark": // Its foreign key references subscribers rather than events.
		return r.run(ctx, eventsdb.RestoreSubscribers)
	}
	return nil
}

// deleteOrphanedOwed deletes the owed rows (retries, dead letters and replays) whose events no
// longer exist, and reports the loss. A subscriber that was blocked by such an event still receives
// the aggregate's later events.
func (r *repairer) deleteOrphanedOwed(ctx context.Context) error {
	var lost []eventsdb.ForgetOrphanedOwedRow
	err := r.transact(ctx, func(tx pgx.Tx) (err error) {
		q := eventsdb.New(tx)
		lost, err = q.ForgetOrphanedOwed(ctx)
		if err != nil {
			return err
		}
		return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
	})
	if err != nil {
		return err
	}
	for _, l := range lost {
		r.done(fmt.Sprintf("not repaired: subscriber %q will not get %s or more, from id %d on: events.outbox has lost them",
			l.Subscriber, words.Quantity(l.Events, "event"), l.FirstID))
	}
	return nil
}
