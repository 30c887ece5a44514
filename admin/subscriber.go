package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pgnames"
)

// UnknownSubscriberError names a subscriber that no worker has had.
type UnknownSubscriberError struct {
	Name  string
	Known []string
}

// Error also says which subscribers there are.
func (e *UnknownSubscriberError) Error() string {
	if len(e.Known) == 0 {
		return fmt.Sprintf("there is no subscriber %q: no worker has run yet", e.Name)
	}
	return fmt.Sprintf("there is no subscriber %q; the known ones are %s", e.Name, strings.Join(e.Known, ", "))
}

// Pause keeps events from a subscriber until [Resume]. Its events wait, and the other subscribers
// go on. Handlers that are running finish. All replicas obey, also after a restart. Pause returns
// since when the subscriber is paused.
func Pause(ctx context.Context, db DB, subscriber string, o Order) (since time.Time, err error) {
	defer wrap(&err, "pause")
	return setPaused(ctx, db, subscriber, true, o)
}

// Resume ends a pause. Everything that waits for the subscriber goes out at once, also what failed
// and waits for its next attempt.
func Resume(ctx context.Context, db DB, subscriber string, o Order) (err error) {
	defer wrap(&err, "resume")
	_, err = setPaused(ctx, db, subscriber, false, o)
	return err
}

func setPaused(ctx context.Context, db DB, subscriber string, paused bool, o Order) (since time.Time, err error) {
	err = within(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		at, err := q.PauseSubscriber(ctx, eventsdb.PauseSubscriberParams{Name: subscriber, Paused: paused})
		if errors.Is(err, pgx.ErrNoRows) {
			return knownSubscriber(ctx, q, subscriber)
		}
		if err != nil {
			return err
		}
		since = at.Time
		verb := VerbResume
		if paused {
			verb = VerbPause
		}
		if err := (Order{By: o.By, About: subscriber}).record(ctx, q, uuid.New(), verb, nil); err != nil {
			return err
		}
		return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
	})
	return since, err
}

// verbReplay is the action by which workers know a replay from a repeat after a crash.
const verbReplay Verb = "replay"

// ReplayOptions say what [Replay] sends again.
type ReplayOptions struct {
	// Since is the time from which on events are sent again, by their occurred_at.
	Since time.Time
	// DryRun only counts the events.
	DryRun bool
}

// Replayed is what [Replay] did.
type Replayed struct {
	Events     int64 // of all types, also of those that the subscriber does not get
	Aggregates int
}

// Replay sends published events to a subscriber once more, in order per aggregate. A new subscriber
// gets the past in this way. Its dead letters stay dead letters. Events that are published
// meanwhile can come before the others, and then come again.
//
// Replay works in batches, a transaction each. The result says what was done, even if there is an
// error.
func Replay(ctx context.Context, db DB, subscriber string, o ReplayOptions) (done Replayed, err error) {
	defer wrap(&err, "replay")
	q := queries(db)
	if err := knownSubscriber(ctx, q, subscriber); err != nil {
		return done, err
	}
	first, err := q.FirstSince(ctx, eventsdb.FirstSinceParams{Since: pgtype.Timestamptz{Time: o.Since, Valid: true}, Subscriber: subscriber})
	if err != nil {
		return done, err
	}
	action := uuid.New()
	for batch := range slices.Chunk(first, batchSize) {
		p := eventsdb.ReplayFromParams{Subscriber: subscriber}
		var events int64
		for _, f := range batch {
			p.AggregateTypes, p.AggregateIds, p.FromIds = append(p.AggregateTypes, f.AggregateType), append(p.AggregateIds, f.AggregateID), append(p.FromIds, f.ID)
			events += f.Events
		}
		if !o.DryRun {
			err := changeOwed(ctx, db, func(q *eventsdb.Queries) error {
				if err := q.ReplayFrom(ctx, p); err != nil {
					return err
				}
				return Order{About: subscriber}.record(ctx, q, action, verbReplay, nil)
			})
			if err != nil {
				return done, err
			}
		}
		done.Events += events
		done.Aggregates += len(batch)
	}
	return done, nil
}

// ErrSubscriberInUse is returned for a subscriber that a running worker has.
var ErrSubscriberInUse = errors.New("a running worker has this subscriber: replace it by one without it, or stop it")

// Forget removes a subscriber that no worker has any more. What it had yet to get, and its dead
// letters, are no reason any more to keep the events.
func Forget(ctx context.Context, db DB, subscriber string) (err error) {
	defer wrap(&err, "forget")
	return changeOwed(ctx, db, func(q *eventsdb.Queries) error {
		if err := unused(ctx, q, subscriber); err != nil {
			return err
		}
		return q.ForgetSubscriber(ctx, subscriber)
	})
}

// ErrNameTaken is returned by [Rename] if a subscriber of the new name has yet to get events.
var ErrNameTaken = errors.New("a subscriber of the new name has yet to get events")

// Rename gives a subscriber another name. It keeps its place, its dead letters and its pause. No
// worker may run with either name.
func Rename(ctx context.Context, db DB, subscriber, newName string) (err error) {
	defer wrap(&err, "rename")
	return changeOwed(ctx, db, func(q *eventsdb.Queries) error {
		if err := dispatch.CheckName(newName); err != nil {
			return err
		}
		if err := unused(ctx, q, subscriber); err != nil || subscriber == newName {
			return err
		}
		states, err := q.SubscriberStates(ctx)
		if err != nil {
			return err
		}
		for _, s := range states {
			if s.Name == newName && s.Owed {
				return ErrNameTaken
			}
		}
		if err := notInUse(ctx, q, newName); err != nil {
			return err
		}
		if err := q.ForgetSubscriber(ctx, newName); err != nil { // a worker has had it, and it is owed nothing
			return err
		}
		return q.RenameSubscriber(ctx, eventsdb.RenameSubscriberParams{Name: subscriber, NewName: newName})
	})
}

// unused returns an error for a subscriber that does not exist, or that a running worker has.
func unused(ctx context.Context, q *eventsdb.Queries, name string) error {
	if err := knownSubscriber(ctx, q, name); err != nil {
		return err
	}
	return notInUse(ctx, q, name)
}

// notInUse returns [ErrSubscriberInUse] if a running worker has the subscriber.
func notInUse(ctx context.Context, q *eventsdb.Queries, name string) error {
	free, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: name})
	if err == nil && !free {
		err = ErrSubscriberInUse
	}
	return err
}

// changeOwed changes what subscribers have yet to get, in a transaction, and has the worker look.
func changeOwed(ctx context.Context, db DB, change func(q *eventsdb.Queries) error) error {
	return within(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		if err := q.TuneOperation(ctx, lockPatience.Milliseconds()); err != nil {
			return err
		}
		if err := q.LockOwed(ctx, pgnames.OwedLock); err != nil { // before any row: the worker does the same
			return err
		}
		if err := change(q); err != nil {
			return err
		}
		return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
	})
}

// knownSubscriber returns an [*UnknownSubscriberError] if no worker has had the subscriber.
func knownSubscriber(ctx context.Context, q *eventsdb.Queries, name string) error {
	rows, err := q.Subscribers(ctx)
	if err != nil {
		return err
	}
	unknown := &UnknownSubscriberError{Name: name}
	for _, r := range rows {
		if r.Name == name {
			return nil
		}
		unknown.Known = append(unknown.Known, r.Name)
	}
	return unknown
}
