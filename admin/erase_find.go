package admin

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// The outbox's own tables in an [Erasure].
const (
	eventTable     = "events.outbox"
	scheduledTable = "events.outbox_scheduled"
	owedTable      = "events.outbox_owed"
	attemptTable   = "events.outbox_attempt"
	actionTable    = "events.outbox_action"
	minuteTable    = "events.outbox_minute"
)

const auditTable = "audit.events"

// eraseTarget says where the database has data of an aggregate. Finding them is the slow part of an
// erasure, and locks no rows.
type eraseTarget struct {
	aggregate
	Erasure         // the counts
	ids     []int64 // of its events, also of those that have only copies left
	refused refusedMessages
}

// aggregateIDs returns the id of the aggregate, and those of its refused messages.
func (t *eraseTarget) aggregateIDs() []string {
	return append([]string{t.id.String()}, t.refused.aggregateIDs...)
}

// eraseCandidates adds to [meanings] the UUID that a key spells in braces or without dashes.
// `outbox publish` and PostgreSQL's type uuid read such a key as that UUID.
func eraseCandidates(name string) []aggregate {
	all := parseAggregateName(name)
	kind := all[0].typ
	key := name[len(all[0].typ)+1:]
	if uuid.Validate(key) == nil {
		if a := (aggregate{kind, uuid.MustParse(key)}); a != all[0] {
			all = append(all, a)
		}
	}
	return all
}

// findEraseTarget returns the traces of the one meaning of a name that has any, or else of the first.
func findEraseTarget(ctx context.Context, tx pgx.Tx, candidates []aggregate) (found *eraseTarget, err error) {
	tables, err := queries(tx).ErasableTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, a := range candidates {
		t := &eraseTarget{aggregate: a, Erasure: Erasure{AggregateType: a.typ, AggregateID: a.id}}
		switch err := t.find(ctx, tx, tables); {
		case err != nil:
			return nil, err
		case found != nil && found.Rows() > 0 && t.Rows() > 0:
			return nil, fmt.Errorf("two aggregates have this name: choose %q or %q", found.aggregate, a)
		case found == nil, t.Rows() > 0:
			found = t
		}
	}
	return found, nil
}

// find follows the flow of the data, so that it misses no event that is moved meanwhile.
func (t *eraseTarget) find(ctx context.Context, tx pgx.Tx, tables []eventsdb.ErasableTablesRow) error {
	q := queries(tx)
	params := eventsdb.EventsOfAggregateParams{AggregateType: t.typ, AggregateID: t.id}
	scheduled, err := q.CountScheduledOfAggregate(ctx, eventsdb.CountScheduledOfAggregateParams(params))
	if err != nil {
		return err
	}
	t.ids, err = q.EventsOfAggregate(ctx, params)
	if err != nil {
		return err
	}
	if err := t.findRefused(ctx, tx); err != nil {
		return err
	}
	t.ids = sortedUnique(append(t.ids, t.refused.eventIDs...))
	t.add(eventTable, int64(len(t.ids)), "")
	t.add(scheduledTable, scheduled, "")
	if _, err := t.countFailures(ctx, q, t.ids); err != nil {
		return err
	}
	for _, table := range tables {
		if table.Hidden {
			t.add(table.Schema+"."+table.Name, 0, "row-level security may hide rows from this role")
		}
		c, hasCopies := asCopyTable(table)
		if !hasCopies {
			continue
		}
		if err := c.find(ctx, tx, t); err != nil {
			return err
		}
	}
	return t.countTexts(ctx, q)
}

// countFailures adds the owed rows and the attempts of some events, and returns the former.
func (e *Erasure) countFailures(ctx context.Context, q *eventsdb.Queries, ids []int64) (owed int64, err error) {
	n, err := q.CountFailuresOf(ctx, ids)
	e.add(owedTable, n.Owed, "")
	e.add(attemptTable, n.Attempts, "")
	return n.Owed, err
}

// countTexts counts the rows that [traces.clearTexts] would change.
func (t *eraseTarget) countTexts(ctx context.Context, q *eventsdb.Queries) error {
	if len(t.ids) == 0 {
		return nil
	}
	actions, err := q.ActionsQuoting(ctx, t.ids)
	if err != nil {
		return err
	}
	minutes, err := q.CountMinutesQuoting(ctx, t.aggregateIDs())
	t.add(actionTable, int64(len(actions)), "")
	t.add(minuteTable, minutes, "")
	return err
}
