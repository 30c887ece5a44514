package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/erase"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/publish/validate"
)

// EraseOptions are the options of [Erase].
type EraseOptions struct {
	// By names the operator in the audit record. Defaults to the database role.
	By string
	// DryRun counts the rows and changes nothing.
	DryRun bool
}

// Erasure reports the data that [Erase] has removed, or would remove in a dry run.
type Erasure struct {
	// AggregateType and AggregateID identify the erased aggregate.
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	// Tables has an entry for every table that was searched.
	Tables []ErasedTable `json:"tables"`
}

// ErasedTable is the result of an [Erasure] for one table.
type ErasedTable struct {
	// Name is the schema-qualified name of the table.
	Name string `json:"name"`
	// Rows counts the deleted rows. Rows of events.outbox_action and events.outbox_minute are not
	// deleted, so there it counts the rows from which text that may quote an error was removed.
	Rows int64 `json:"rows"`
	// Problem says why data may remain in the table, such as a missing privilege. It is empty if no
	// data remains.
	Problem string `json:"problem,omitempty"`
}

// Rows returns the number of affected rows in all tables.
func (e Erasure) Rows() (n int64) {
	for _, t := range e.Tables {
		n += t.Rows
	}
	return n
}

// ErrDataRemains means that [Erase] could not clear some tables, but has processed all others.
// [ErasedTable].Problem gives the reasons. Test for it with errors.Is.
var ErrDataRemains = errors.New("data may remain")

// Erase deletes all data of one aggregate, for example to honour a request to delete personal data.
// name has the form TYPE/KEY or TYPE/ID, such as "customer/42".
//
// It deletes the aggregate's events, delivered or not, its scheduled events, and any incoming
// messages about the aggregate that the inbox refused. It also deletes their error texts, and their
// copies in audit.events and in tables written by [CopyTable]. A row in events.outbox_action
// records who erased which aggregate id.
//
// Workers drop the queued events within about a second, but running handlers finish. Events that
// are published after Erase has returned are delivered as usual.
//
// Erase does not reach files, backups, logs, brokers, receivers, or events of other aggregates. It
// can be slow, because it reads all refused messages, the whole audit table and every table of
// copies. After an error, call it again.
func Erase(ctx context.Context, db DB, name string, o EraseOptions) (e Erasure, err error) {
	defer errtext.Wrap(&err, "erase")
	if err := validate.Text(name); err != nil || aggregate.ParseName(name) == nil {
		return e, fmt.Errorf("%q %w", name, cmp.Or(err, aggregate.ErrInvalidName))
	}

	action := uuid.New()
	record := func(q *eventsdb.Queries, erased aggregate.Ref) error {
		return actions.RecordErasure(ctx, q, action, Order{By: o.By, About: erased.String()})
	}
	done, err := erase.Aggregate(ctx, db, name, o.DryRun, record)
	e = Erasure{AggregateType: done.AggregateType, AggregateID: done.AggregateID}
	for _, t := range done.Tables {
		e.Tables = append(e.Tables, ErasedTable(t))
	}
	return e, cmp.Or(err, e.remainingDataError())
}

// remainingDataError returns an [ErrDataRemains] that lists the tables with a problem, or nil if
// there are none.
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
