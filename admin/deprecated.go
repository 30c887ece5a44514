package admin

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// Keep copies events before they are deleted.
//
// Deprecated: Use [CopyFunc].
type Keep = CopyFunc

// Only chooses the events that may be deleted.
//
// Deprecated: Use [AllowFunc].
type Only = AllowFunc

// withDeprecated takes Keep as Copy, and Only as Allow. It refuses both names at once, because
// ignoring either could delete an event that has no copy.
func (o ArchiveOptions) withDeprecated() (ArchiveOptions, error) {
	if o.Keep != nil && o.Copy != nil || o.Only != nil && o.Allow != nil {
		return o, errors.New("set only one of Copy and Keep, and only one of Allow and Only")
	}
	if o.Keep != nil {
		o.Copy = o.Keep
	}
	if o.Only != nil {
		o.Allow = o.Only
	}
	return o, nil
}

// KeepLines writes each event to w as a line of JSON.
//
// Deprecated: Use [CopyLines].
func KeepLines(w io.Writer) Keep { return CopyLines(w) }

// KeepTable copies events to a table.
//
// Deprecated: Use [CopyTable].
func KeepTable(table pgx.Identifier) Keep { return CopyTable(table) }

// Keep appends events to the file.
//
// Deprecated: Use [File.Copy].
func (f *File) Keep(ctx context.Context, tx pgx.Tx, ids []int64) error { return f.Copy(ctx, tx, ids) }

// ErrUncertain is wrapped by the error of a transaction that may have been committed or not.
//
// Deprecated: Use [ErrCommitUnknown], which is the same error.
var ErrUncertain = ErrCommitUnknown

// Next is how many later events of an aggregate [Redriven] looks at.
//
// Deprecated: Use [LookAhead].
const Next = LookAhead

// IDs returns the ids of all events that match a filter, in rising order. [Pending] includes
// [Held] events.
//
// Deprecated: Use [Find].
func IDs(ctx context.Context, db DB, f Filter) ([]int64, error) {
	parts, err := Find(ctx, db, f)
	if err == nil && f.State == Pending {
		var held []Part
		f.State = Held
		held, err = Find(ctx, db, f)
		parts = append(parts, held...)
	}
	if err != nil {
		return nil, err
	}
	return eventIDs(parts), nil
}

func eventIDs(parts []Part) (ids []int64) {
	for _, p := range parts {
		ids = append(ids, p.Event)
	}
	return sortedUnique(ids)
}

// NotDeadError names events that are no dead letters. Nothing was changed.
//
// Deprecated: Use [Choose], which returns a [*StateError].
type NotDeadError struct {
	Missing []int64         // there is no such event
	Other   map[int64]State // by id
}

// Error names up to five of the events.
func (e *NotDeadError) Error() string {
	return (&StateError{State: Dead, Missing: e.Missing, Other: e.Other}).Error()
}

// CheckDead returns a [*NotDeadError] unless each event is a dead letter of some subscriber.
//
// Deprecated: Use [Choose] with [Dead].
func CheckDead(ctx context.Context, db DB, ids []int64) error {
	_, err := requireDeadParts(ctx, db, ids)
	return err
}

// requireDeadParts returns the dead parts of events, or a [*NotDeadError] if an event has none.
func requireDeadParts(ctx context.Context, db DB, ids []int64) ([]Part, error) {
	parts, err := Choose(ctx, db, ids, Dead, "")
	if stateErr, ok := errors.AsType[*StateError](err); ok {
		return nil, &NotDeadError{stateErr.Missing, stateErr.Other}
	}
	return parts, err
}

// selectDeadParts returns the dead parts of events, and skips the events that have none.
func selectDeadParts(ctx context.Context, db DB, ids []int64) (parts []Part, err error) {
	events, err := Read(ctx, db, ids)
	for _, e := range events {
		if e.State == Dead {
			parts = append(parts, partsOf(e.ID, slices.DeleteFunc(e.LackedBy, func(l Lack) bool { return l.State != Dead }))...)
		}
	}
	return parts, err
}

// Redriven is the result of [Redrive].
//
// Deprecated: Use [Retry], which returns a [Retried].
type Redriven struct {
	Events    int             // how many will be tried again
	Overtaken map[int64]int64 // as in [Retried]
	Waiting   map[int64]int64 // as in [Retried]
}

// Redrive makes the worker try dead letters again, for each subscriber that gave them up. If one
// event is no dead letter, nothing is changed and the error is a [*NotDeadError].
//
// Deprecated: Use [Choose] and [Retry].
func Redrive(ctx context.Context, db DB, ids []int64) (Redriven, error) {
	return redrive(ctx, db, ids, requireDeadParts)
}

// RedriveAny is like [Redrive], but skips events that are no dead letters. It works in batches, a
// transaction each. The result says what was done, even if there is an error.
//
// Deprecated: Use [Find] and [Retry].
func RedriveAny(ctx context.Context, db DB, ids []int64) (Redriven, error) {
	done := Redriven{Overtaken: make(map[int64]int64), Waiting: make(map[int64]int64)}
	for batch := range slices.Chunk(sortedUnique(ids), batchSize) {
		more, err := redrive(ctx, db, batch, selectDeadParts)
		if err != nil {
			return done, err
		}
		done.Events += more.Events
		maps.Copy(done.Overtaken, more.Overtaken)
		maps.Copy(done.Waiting, more.Waiting)
	}
	return done, nil
}

// redrive retries the chosen parts in one transaction. It takes the locks of [Retry] before it
// chooses, because Retry would also take an event that somebody else has just made due.
func redrive(ctx context.Context, db DB, ids []int64, choose func(context.Context, DB, []int64) ([]Part, error)) (done Redriven, err error) {
	defer wrapError(&err, "redrive")
	err = inTransaction(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneOperation(ctx, lockTimeout.Milliseconds()); err != nil {
			return err
		}
		if _, err := q.LockFailed(ctx, ids); err != nil {
			return err
		}
		if err := q.LockParts(ctx, eventsdb.LockPartsParams{Ids: ids}); err != nil {
			return err
		}
		parts, err := choose(ctx, tx, ids)
		if err != nil {
			return err
		}
		r, err := Retry(ctx, tx, parts, Order{})
		done = Redriven{len(eventIDs(parts)) - r.Unclaimed, r.Overtaken, r.Waiting}
		return err
	})
	if err != nil {
		return Redriven{}, err
	}
	return done, nil
}

// DiscardAny discards the dead letters among some events, as [Discard] does. It works in batches, a
// transaction each. The result counts the discarded events, even if there is an error.
//
// Deprecated: Use [Find] and [Discard].
func DiscardAny(ctx context.Context, db DB, ids []int64, keep Keep) (discarded int, err error) {
	if keep == nil {
		return Discard(ctx, db, nil, nil, Order{}) // refuses
	}
	for batch := range slices.Chunk(sortedUnique(ids), batchSize) {
		var copied []int64 // Discard counts an event once for each subscriber
		err := inTransaction(ctx, db, func(tx pgx.Tx, _ *eventsdb.Queries) error {
			parts, err := selectDeadParts(ctx, tx, batch)
			if err != nil {
				return err
			}
			_, err = Discard(ctx, tx, parts, func(ctx context.Context, tx pgx.Tx, ids []int64) error {
				copied = append(copied, ids...)
				return keep(ctx, tx, ids)
			}, Order{})
			return err
		})
		if err != nil {
			return discarded, err
		}
		discarded += len(sortedUnique(copied))
	}
	return discarded, nil
}

// Delivery is a subscriber that has finished with an event that failed in part. The database
// records only who lacks an event, so every other subscriber of its type counts as delivered.
//
// Deprecated: Use [Lack].
type Delivery struct {
	Subscriber string    `json:"subscriber"`
	Dead       bool      `json:"dead"` // failed for good; else delivered
	At         time.Time `json:"at"`   // when the event was published, or the last failure if later
}

// readDeliveries fills in Deliveries, after the event's history was read.
func (d *Detail) readDeliveries(ctx context.Context, q *eventsdb.Queries) error {
	if d.PublishedAt == nil || d.State != Dead && d.State != Retrying {
		return nil
	}
	types, err := q.EventTypes(ctx)
	if err != nil {
		return err
	}
	states := make(map[string]State)
	if i := slices.IndexFunc(types, func(t eventsdb.OutboxType) bool { return t.EventType == d.EventType }); i >= 0 {
		for _, name := range types[i].Subscribers {
			states[name] = Published
			if d.GivenUp(name) {
				states[name] = Dead
			}
		}
	}
	for _, l := range d.LackedBy {
		if l.Subscriber == "" { // the event had no subscriber
			return nil
		}
		states[l.Subscriber] = l.State
	}
	for name, state := range states {
		if state != Published && state != Dead {
			continue
		}
		at := *d.PublishedAt
		for _, f := range d.Failures {
			if f.Subscriber == name && f.At.After(at) {
				at = f.At
			}
		}
		d.Deliveries = append(d.Deliveries, Delivery{name, state == Dead, at})
	}
	slices.SortFunc(d.Deliveries, func(a, b Delivery) int { return strings.Compare(a.Subscriber, b.Subscriber) })
	return nil
}
