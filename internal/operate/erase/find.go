package erase

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink/cloudevent"
)

// The names of the outbox's own tables, as they appear in a [Result].
const (
	eventTable     = "events.outbox"
	scheduledTable = "events.outbox_scheduled"
	owedTable      = "events.outbox_owed"
	attemptTable   = "events.outbox_attempt"
	actionTable    = "events.outbox_action"
	minuteTable    = "events.outbox_minute"
)

const auditTable = "audit.events"

// target is an aggregate to erase, and the places where the database holds its data. Finding
// those places is the slow phase of admin.Erase, so it happens first, without locking any rows.
type target struct {
	aggregate.Ref
	// Result holds the number of rows found in each table.
	Result
	// ids lists the events found, including those of which only copies remain.
	ids     []int64
	refused refusedMessages
}

// aggregateIDs returns the target's aggregate id, and the aggregate ids under which the inbox
// stored the messages about the target that it refused.
func (t *target) aggregateIDs() []string {
	return append([]string{t.ID.String()}, t.refused.aggregateIDs...)
}

// eraseCandidates returns the aggregates that name can refer to. If the key is a UUID in braces or
// without hyphens, it adds the aggregate with that UUID to the result of [aggregate.ParseName].
// `outbox publish` and PostgreSQL's uuid type both accept those spellings.
func eraseCandidates(name string) []aggregate.Ref {
	all := aggregate.ParseName(name)
	typ := all[0].Type
	key := name[len(typ)+1:]
	if uuid.Validate(key) == nil {
		a := aggregate.Ref{Type: typ, ID: uuid.MustParse(key)}
		if a != all[0] {
			all = append(all, a)
		}
	}
	return all
}

// findTarget returns the one candidate that has data in the database, or the first candidate
// if none has. It returns an error if several have data, because the name is then ambiguous.
func findTarget(ctx context.Context, tx pgx.Tx, candidates []aggregate.Ref) (found *target, err error) {
	tables, err := transaction.Queries(tx).ErasableTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, a := range candidates {
		t := &target{Ref: a, Result: Result{AggregateType: a.Type, AggregateID: a.ID}}
		if err := t.find(ctx, tx, tables); err != nil {
			return nil, err
		}
		switch {
		case found != nil && found.hasRows() && t.hasRows():
			return nil, fmt.Errorf("two aggregates have this name: choose %q or %q", found.Ref, a)
		case found == nil, t.hasRows():
			found = t
		}
	}
	return found, nil
}

// find locates and counts the target's data. It reads scheduled events, then events, then copies.
// Data moves in that order, so an event that is moved meanwhile is not missed.
func (t *target) find(ctx context.Context, tx pgx.Tx, tables []eventsdb.ErasableTablesRow) error {
	q := transaction.Queries(tx)
	params := eventsdb.EventsOfAggregateParams{AggregateType: t.Type, AggregateID: t.ID}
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

	t.ids = states.SortedUnique(append(t.ids, t.refused.eventIDs...))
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

// countFailures counts the events' rows in events.outbox_owed and events.outbox_attempt, and adds
// both counts to e. It returns the count for events.outbox_owed.
func (e *Result) countFailures(ctx context.Context, q *eventsdb.Queries, ids []int64) (owed int64, err error) {
	n, err := q.CountFailuresOf(ctx, ids)
	e.add(owedTable, n.Owed, "")
	e.add(attemptTable, n.Attempts, "")
	return n.Owed, err
}

// countTexts counts the operators' actions and the rows of worker statistics that may quote an
// error of the target's events. [target.clearTexts] clears those texts.
func (t *target) countTexts(ctx context.Context, q *eventsdb.Queries) error {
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

// refusedMessages identifies the incoming messages about an aggregate that the inbox refused. The
// inbox stores each one as an event in a separate aggregate. So admin.Erase has to inspect the
// event's data to learn what the message is about.
type refusedMessages struct {
	// eventIDs lists the messages that are still in events.outbox.
	eventIDs []int64
	// aggregateIDs lists the aggregates under which the messages were stored, including messages of
	// which only copies remain.
	aggregateIDs []string
}

// findRefused adds the refused messages about the target to t.refused. It has to read all refused
// messages in events.outbox, so it streams the rows instead of loading them at once.
func (t *target) findRefused(ctx context.Context, tx pgx.Tx) error {
	rows, err := pgsession.Statements(tx).Query(ctx, eventsdb.RefusedMessages, event.RefusedType)
	if err != nil {
		return err
	}

	var id int64
	var aggregateID uuid.UUID
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&id, &aggregateID, &data}, func() error {
		if t.isSubjectOf(data) {
			t.refused.eventIDs = append(t.refused.eventIDs, id)
			t.refused.aggregateIDs = append(t.refused.aggregateIDs, aggregateID.String())
		}
		return nil
	})
	return err
}

// isSubjectOf reports whether data is a refused message about the aggregate.
func (t *target) isSubjectOf(data []byte) bool {
	var r event.Refused
	if err := json.Unmarshal(data, &r); err != nil {
		// Another publisher has used the event type of refused messages for its own data.
		return false
	}
	return cloudevent.RefusedIsAbout(r, t.Type, t.ID)
}
