package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// EraseOptions are the options of [Erase].
type EraseOptions struct {
	// By is the person whom the record names. Defaults to the role of the database.
	By string
	// DryRun counts the rows and changes nothing.
	DryRun bool
}

// Erasure says what [Erase] has removed, or would remove.
type Erasure struct {
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	// Tables has every table that was searched.
	Tables []ErasedTable `json:"tables"`
}

// ErasedTable is one table's part of an [Erasure].
type ErasedTable struct {
	Name string `json:"name"` // with its schema
	// Rows counts deleted rows. In events.outbox_action and events.outbox_minute the rows stay, and
	// lose a text.
	Rows int64 `json:"rows"`
	// Problem says why data may remain in the table, such as a missing privilege; empty: none does.
	Problem string `json:"problem,omitempty"`
}

// Rows returns the sum over all tables.
func (e Erasure) Rows() (n int64) {
	for _, t := range e.Tables {
		n += t.Rows
	}
	return n
}

// ErrDataRemains is wrapped by the error of an [Erase] that could not reach some tables. It has
// dealt with all others.
var ErrDataRemains = errors.New("data may remain")

// maxErasePasses bounds the transactions of an erasure, in case new events keep coming and failing.
const maxErasePasses = 5

// Erase deletes all data of one aggregate, which is named TYPE/KEY or TYPE/ID, such as
// "customer/42". That is its events, delivered or not, its scheduled events, the refused messages
// that name it, their error texts, and their copies in audit.events and in the tables of
// [CopyTable]. A row in events.outbox_action records who has erased which aggregate id.
//
// Workers drop the queued events within about a second, and handlers that have begun finish. Events
// that are published after Erase has returned are delivered as usual.
//
// Erase does not reach files, backups, logs, brokers, receivers, or events of other aggregates. It
// reads all refused messages, and the audit and each table of copies in full. After an error, call
// it again.
func Erase(ctx context.Context, db DB, name string, o EraseOptions) (e Erasure, err error) {
	defer wrapError(&err, "erase")
	if err := insert.CheckText(name); err != nil || parseAggregateName(name) == nil {
		return e, fmt.Errorf("%q %w", name, cmp.Or(err, errInvalidAggregate))
	}
	var found *eraseTarget
	err = inTransaction(ctx, db, func(tx pgx.Tx, _ *eventsdb.Queries) (err error) {
		found, err = findEraseTarget(ctx, tx, eraseCandidates(name))
		return err
	})
	if err != nil {
		return e, err
	}
	e = found.Erasure
	if !o.DryRun && e.Rows() > 0 {
		e, err = found.eraseAll(ctx, db, o.By)
	}
	if err == nil {
		err = e.dropStatistics(ctx, db, o.DryRun)
	}
	return e, cmp.Or(err, e.remainingDataError())
}

// eraseAll erases in one transaction, and repeats that if a deleted event blocked others. Workers
// pass over an event that is committed behind a blocker during the transaction, and expect to come
// back when the blocker is settled. The next pass erases such events too.
func (t *eraseTarget) eraseAll(ctx context.Context, db DB, by string) (Erasure, error) {
	total := t.Erasure
	action := uuid.New()
	total.Tables = nil
	for _, table := range t.Tables {
		total.add(table.Name, 0, table.Problem)
	}
	for pass, again := 0, true; again && pass < maxErasePasses; pass++ {
		var done Erasure
		err := changeDeliveriesTx(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) (err error) {
			if err := pgsession.CheckTriggers(ctx, tx); err != nil { // foreign keys delete the errors
				return err
			}
			done, again, err = t.erasePass(ctx, tx)
			if err != nil || done.Rows() == 0 {
				return err
			}
			return Order{By: by, About: t.aggregate.String()}.record(ctx, q, action, VerbErase, nil)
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

// erasePass is one pass. It reports whether a deleted event may have blocked others.
//
// Data flows from scheduled events to events, and from there to error texts and copies. Each source
// is locked before the next place is cleared, so a writer has either finished or finds no event.
// The events themselves go last, because their deletion locks bits that all workers need.
func (t *eraseTarget) erasePass(ctx context.Context, tx pgx.Tx) (done Erasure, blocked bool, err error) {
	q := queries(tx)
	if err := q.LockErasure(ctx, pgnames.EraseLock); err != nil {
		return done, false, err
	}
	scheduled, err := q.EraseScheduled(ctx, eventsdb.EraseScheduledParams{AggregateType: t.typ, AggregateID: t.id})
	if err != nil {
		return done, false, err
	}
	done.add(scheduledTable, scheduled, "")
	if err := q.AnnounceErasure(ctx); err != nil { // a walk, too, locks its subscriber before events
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
	if ids := sortedUnique(slices.Concat(t.ids, events)); len(ids) > 0 {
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

// lockEvents locks the events and their owed rows, and reports whether an event is in retry.
func (t *eraseTarget) lockEvents(ctx context.Context, q *eventsdb.Queries) (ids []int64, inRetry bool, err error) {
	rows, err := q.LockAggregate(ctx, eventsdb.LockAggregateParams{AggregateType: t.typ, AggregateID: t.id, Refused: t.refused.eventIDs})
	if err != nil {
		return nil, false, err
	}
	for _, r := range rows {
		ids = append(ids, r.ID)
		inRetry = inRetry || r.Blocks
	}
	return ids, inRetry, q.LockParts(ctx, eventsdb.LockPartsParams{Ids: ids})
}

// clearTexts clears the texts that can quote the errors of some events.
func (t *eraseTarget) clearTexts(ctx context.Context, q *eventsdb.Queries, ids []int64, done *Erasure) error {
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

func deleteEvents(ctx context.Context, q *eventsdb.Queries, ids []int64, done *Erasure) error {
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
	return q.SetErasing(ctx, "off") // the transaction may be the caller's
}

func explainPrivilege(err error) error {
	if errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return fmt.Errorf("the role needs the grants under \"Erasing\" in docs/roles.md: %w", err)
	}
	return err
}

// add counts rows of a table, and keeps its first problem.
func (e *Erasure) add(table string, rows int64, problem string) {
	for i, t := range e.Tables {
		if t.Name == table {
			e.Tables[i] = ErasedTable{table, t.Rows + rows, cmp.Or(t.Problem, problem)}
			return
		}
	}
	e.Tables = append(e.Tables, ErasedTable{table, rows, problem})
}

// remainingDataError returns nil, or [ErrDataRemains] with the tables and the causes.
func (e Erasure) remainingDataError() error {
	var problems []string
	for _, t := range e.Tables {
		if t.Problem != "" {
			problems = append(problems, t.Name+" ("+t.Problem+")")
		}
	}
	if problems == nil {
		return nil
	}
	return fmt.Errorf("%w in %s", ErrDataRemains, strings.Join(problems, ", "))
}
