// Package erase deletes all data of one aggregate. It first finds the data without locking any
// rows, and then deletes it. Start reading at [Aggregate].
package erase

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Result is the result of an erasure. admin.Erasure documents the fields.
type Result struct {
	AggregateType string
	AggregateID   uuid.UUID
	Tables        []Table
}

// Table is the result for one table. It converts to admin.ErasedTable.
type Table struct {
	Name    string
	Rows    int64
	Problem string
}

func (e Result) hasRows() bool {
	return slices.ContainsFunc(e.Tables, func(t Table) bool { return t.Rows > 0 })
}

// add adds rows to the entry for table, and creates the entry if needed. It keeps the first problem
// that is not empty.
func (e *Result) add(table string, rows int64, problem string) {
	for i, t := range e.Tables {
		if t.Name == table {
			e.Tables[i] = Table{table, t.Rows + rows, cmp.Or(t.Problem, problem)}
			return
		}
	}
	e.Tables = append(e.Tables, Table{table, rows, problem})
}

// RecordFunc writes the audit record, in each transaction that has erased something.
type RecordFunc func(q *eventsdb.Queries, erased aggregate.Ref) error

// Aggregate erases the aggregate with the given name, which [aggregate.ParseName] must accept. A
// dry run only counts the rows.
func Aggregate(ctx context.Context, db transaction.DB, name string, dryRun bool, record RecordFunc) (e Result, err error) {
	var found *target
	err = transaction.Write(ctx, db, func(tx pgx.Tx, _ *eventsdb.Queries) (err error) {
		found, err = findTarget(ctx, tx, eraseCandidates(name))
		return err
	})
	if err != nil {
		return e, err
	}
	if err := found.addReplicaIdentities(ctx, db, dryRun); err != nil {
		return e, err
	}

	e = found.Result
	if !dryRun && e.hasRows() {
		e, err = found.eraseAll(ctx, db, record)
	}
	if err == nil {
		err = e.dropStatistics(ctx, db, dryRun)
	}
	return e, err
}

// maxErasePasses limits the transactions of one erasure, in case new events keep arriving and
// failing.
const maxErasePasses = 5

// eraseAll erases the target in one transaction, and repeats that as long as a deleted event may
// have blocked others.
//
// During the transaction, a publisher can commit a new event behind a failed one. Workers skip the
// new event until the failed event's outcome is written, which never happens once that event is
// deleted. So the next pass erases the new event too.
func (t *target) eraseAll(ctx context.Context, db transaction.DB, record RecordFunc) (Result, error) {
	total := t.Result
	total.Tables = nil
	for _, table := range t.Tables {
		total.add(table.Name, 0, table.Problem)
	}

	again := true
	for pass := 0; again && pass < maxErasePasses; pass++ {
		var done Result
		err := transaction.ChangeDeliveries(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
			// The error texts are deleted by ON DELETE CASCADE, which works only while triggers are
			// enabled.
			if err := pgsession.CheckTriggers(ctx, tx); err != nil {
				return err
			}
			done, again, err = t.erasePass(ctx, tx)
			if err != nil || !done.hasRows() {
				return err
			}
			return record(q, t.Ref)
		})
		if err != nil {
			return total, explainPrivilege(err)
		}
		for _, table := range done.Tables {
			total.add(table.Name, table.Rows, table.Problem)
		}
		t.ids = nil
	}
	return total, nil
}

// erasePass erases the target within tx. blocked reports whether a deleted event may have blocked
// others.
//
// The order of the steps matters. Data flows from scheduled events to events, and from there to
// error texts and copies. Each source is locked before its destination is cleared, so a concurrent
// writer has either finished or finds no event. The events themselves are deleted last, because
// that locks rows of events.outbox_mark which all workers need.
func (t *target) erasePass(ctx context.Context, tx pgx.Tx) (done Result, blocked bool, err error) {
	q := transaction.Queries(tx)
	if err := q.LockErasure(ctx, pgnames.EraseLock); err != nil {
		return done, false, err
	}
	scheduled, err := q.EraseScheduled(ctx, eventsdb.EraseScheduledParams{AggregateType: t.Type, AggregateID: t.ID})
	if err != nil {
		return done, false, err
	}
	done.add(scheduledTable, scheduled, "")

	// Make the workers drop the events that they have queued in memory. This locks the subscribers'
	// rows before the events, as a worker does when it backfills a subscriber.
	if err := q.AnnounceErasure(ctx); err != nil {
		return done, false, err
	}
	events, blocked, err := t.lockEvents(ctx, q)
	if err != nil {
		return done, false, err
	}
	owed, err := done.countFailures(ctx, q, events)
	if err != nil {
		return done, false, err
	}

	if ids := states.SortedUnique(slices.Concat(t.ids, events)); len(ids) > 0 {
		if err := t.eraseCopies(ctx, tx, ids, &done); err != nil {
			return done, false, err
		}
		if err := t.clearTexts(ctx, q, ids, &done); err != nil {
			return done, false, err
		}
	}
	err = deleteEvents(ctx, q, events, &done)
	return done, blocked || owed > 0, err
}

// lockEvents locks the target's events and their rows in events.outbox_owed. inRetry reports
// whether any of the events is retrying.
func (t *target) lockEvents(ctx context.Context, q *eventsdb.Queries) (ids []int64, inRetry bool, err error) {
	rows, err := q.LockAggregate(ctx, eventsdb.LockAggregateParams{
		AggregateType: t.Type,
		AggregateID:   t.ID,
		Refused:       t.refused.eventIDs,
	})
	if err != nil {
		return nil, false, err
	}
	for _, r := range rows {
		ids = append(ids, r.ID)
		inRetry = inRetry || r.Blocks
	}
	return ids, inRetry, q.LockParts(ctx, eventsdb.LockPartsParams{Ids: ids})
}

// clearTexts clears the texts in the operators' actions and the workers' statistics that may quote
// an error of the given events.
func (t *target) clearTexts(ctx context.Context, q *eventsdb.Queries, ids []int64, done *Result) error {
	actions, err := q.ActionsQuoting(ctx, ids)
	if err != nil {
		return err
	}
	n, err := q.ClearActions(ctx, actions)
	if err != nil {
		return err
	}
	done.add(actionTable, n, "")
	n, err = q.ClearMinutes(ctx, t.aggregateIDs())
	done.add(minuteTable, n, "")
	return err
}

// deleteEvents deletes the given events. It tells the triggers of events.outbox, which normally
// protect undelivered events, to allow that.
func deleteEvents(ctx context.Context, q *eventsdb.Queries, ids []int64, done *Result) error {
	if err := q.SetErasing(ctx, "on"); err != nil {
		return err
	}
	n, err := q.EraseEvents(ctx, ids)
	if err != nil {
		return err
	}
	if n < int64(len(ids)) {
		return fmt.Errorf("%s: %s", eventTable, problemRowsKept)
	}
	done.add(eventTable, n, "")

	// Restore the protection, because the caller's transaction may continue.
	return q.SetErasing(ctx, "off")
}

// explainPrivilege wraps a permission error with a hint on where the required grants are listed.
func explainPrivilege(err error) error {
	if errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return fmt.Errorf("the role needs the grants that %s lists: %w", manual.URL+"roles.md#erasing", err)
	}
	return err
}
