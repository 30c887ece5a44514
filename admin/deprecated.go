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

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Keep copies events before they are deleted.
//
// Deprecated: Use [CopyFunc].
type Keep = CopyFunc

// Only chooses the events that may be deleted.
//
// Deprecated: Use [AllowFunc].
type Only = AllowFunc

// withDeprecated maps Keep to Copy, and Only to Allow. It rejects options that set both names,
// because ignoring either one could delete an event that has no copy.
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

// ErrUncertain means that a transaction may or may not have been committed.
//
// Deprecated: Use [ErrCommitUnknown], which is the same error.
var ErrUncertain = ErrCommitUnknown

// Next is how many later events of an aggregate are examined for [Redriven].Overtaken.
//
// Deprecated: Use [LookAhead].
const Next = LookAhead

// IDs returns the ids of all events that match f, in ascending order. Here, [Pending] includes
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

// NotDeadError lists the events that are not dead letters. The call that returns it has changed
// nothing.
//
// Deprecated: Use [Choose], which returns a [*StateError].
type NotDeadError struct {
	Missing []int64         // ids that do not exist
	Other   map[int64]State // the actual state of each other event, by id
}

// Error describes up to five of the events.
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

// requireDeadParts returns the dead letters of the given events, or a [*NotDeadError] if an event
// has none.
func requireDeadParts(ctx context.Context, db DB, ids []int64) ([]Part, error) {
	parts, err := Choose(ctx, db, ids, Dead, "")
	if stateErr, ok := errors.AsType[*StateError](err); ok {
		return nil, &NotDeadError{stateErr.Missing, stateErr.Other}
	}
	return parts, err
}

// selectDeadParts returns the dead letters of the given events, and skips events that have none.
func selectDeadParts(ctx context.Context, db DB, ids []int64) (parts []Part, err error) {
	defer wrapError(&err, "read events")
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		return r.ForEachState(ctx, ids, false, func(s *states.Derived) {
			if s.State == states.Dead {
				dead := slices.DeleteFunc(s.LackedBy, func(l states.Delivery) bool { return l.State != states.Dead })
				parts = append(parts, partsOf(s.ID, dead)...)
			}
		})
	})
	return parts, err
}

// Redriven is the result of [Redrive].
//
// Deprecated: Use [Retry], which returns a [Retried].
type Redriven struct {
	Events    int             // the number of events that will be retried
	Overtaken map[int64]int64 // as in [Retried]
	Waiting   map[int64]int64 // as in [Retried]
}

// Redrive retries the dead letters of the given events, for every subscriber that has one. If any
// event is not a dead letter, it changes nothing and returns a [*NotDeadError].
//
// Deprecated: Use [Choose] and [Retry].
func Redrive(ctx context.Context, db DB, ids []int64) (Redriven, error) {
	return redrive(ctx, db, ids, requireDeadParts)
}

// RedriveAny is like [Redrive], but skips events that are not dead letters. It commits in batches.
// Even after an error, the result counts the batches that were committed.
//
// Deprecated: Use [Find] and [Retry].
func RedriveAny(ctx context.Context, db DB, ids []int64) (Redriven, error) {
	done := Redriven{Overtaken: make(map[int64]int64), Waiting: make(map[int64]int64)}
	for batch := range slices.Chunk(states.SortedUnique(ids), batchSize) {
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

// redrive retries the deliveries that choose returns, in one transaction. It locks the rows before
// calling choose. Otherwise another session could retry a chosen dead letter first, and [Retry],
// which also accepts retrying events, would retry it again.
func redrive(
	ctx context.Context, db DB, ids []int64, choose func(context.Context, DB, []int64) ([]Part, error),
) (done Redriven, err error) {
	defer wrapError(&err, "redrive")
	err = transaction.WithLockTimeout(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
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

// DiscardAny discards the dead letters among the given events, as [Discard] does. It commits in
// batches. Even after an error, it returns the number of events that were discarded.
//
// Deprecated: Use [Find] and [Discard].
func DiscardAny(ctx context.Context, db DB, ids []int64, keep Keep) (discarded int, err error) {
	if keep == nil {
		// Let Discard return its error for a missing CopyFunc.
		return Discard(ctx, db, nil, nil, Order{})
	}
	for batch := range slices.Chunk(states.SortedUnique(ids), batchSize) {
		// Count the copied events, because Discard counts an event once for each subscriber.
		var copied []int64
		err := transaction.Write(ctx, db, func(tx pgx.Tx, _ *eventsdb.Queries) error {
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
		discarded += len(states.SortedUnique(copied))
	}
	return discarded, nil
}

// Delivery is one subscriber's final result for an event that has failed for some subscribers. The
// database records only outstanding deliveries, so a subscriber of the event's type counts as
// successful if its delivery is neither outstanding nor discarded.
//
// Deprecated: Use [Lack].
type Delivery struct {
	// Subscriber is the subscriber's name.
	Subscriber string `json:"subscriber"`
	// Dead is true if the delivery failed permanently, and false if it succeeded.
	Dead bool `json:"dead"`
	// At is when the event was published, or the time of the last failure if that is later.
	At time.Time `json:"at"`
}

// readDeliveries fills in d.Deliveries. It must run after [Detail.readHistory].
func (d *Detail) readDeliveries(ctx context.Context, q *eventsdb.Queries) error {
	if d.PublishedAt == nil || d.State != Dead && d.State != Retrying {
		return nil
	}
	types, err := q.EventTypes(ctx)
	if err != nil {
		return err
	}

	bySubscriber := make(map[string]State)
	if i := slices.IndexFunc(types, func(t eventsdb.OutboxType) bool { return t.EventType == d.EventType }); i >= 0 {
		for _, name := range types[i].Subscribers {
			bySubscriber[name] = Published
			if d.GivenUp(name) {
				bySubscriber[name] = Dead
			}
		}
	}
	for _, l := range d.LackedBy {
		if l.Subscriber == "" { // The event had no subscriber.
			return nil
		}
		bySubscriber[l.Subscriber] = l.State
	}

	for name, state := range bySubscriber {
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
