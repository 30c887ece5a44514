package actions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/dispatch"
	registration "github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Pause stops delivery to subscriber until [Resume] is called. Its events wait, running handlers
// finish, and other subscribers are not affected. The pause applies to all replicas, and survives
// restarts.
//
// Pause returns the time at which the pause began. Pausing a paused subscriber does not change that
// time.
func Pause(ctx context.Context, db transaction.DB, subscriber string, o Order) (since time.Time, err error) {
	defer errtext.Wrap(&err, "pause")
	return setPaused(ctx, db, subscriber, true, o)
}

// Resume ends a [Pause]. All events that wait for the subscriber are delivered at once, including
// failed events whose next attempt is not due yet.
//
// Ending a Pause also ends a [status.ReceiverPause]. If there is one, Resume first waits until the
// workers have noticed the Pause, for about five seconds at most.
func Resume(ctx context.Context, db transaction.DB, subscriber string, o Order) (err error) {
	defer errtext.Wrap(&err, "resume")
	if err := status.AwaitPauseNoticed(ctx, db, subscriber); err != nil {
		return err
	}
	_, err = setPaused(ctx, db, subscriber, false, o)
	return err
}

// setPaused stores the paused state, records the action, and notifies the workers.
func setPaused(ctx context.Context, db transaction.DB, subscriber string, paused bool, o Order) (since time.Time, err error) {
	err = transaction.Write(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		at, err := q.PauseSubscriber(ctx, eventsdb.PauseSubscriberParams{Name: subscriber, Paused: paused})
		if errors.Is(err, pgx.ErrNoRows) {
			return inspect.CheckSubscriberExists(ctx, q, subscriber)
		}
		if err != nil {
			return err
		}
		since = at.Time

		verb := inspect.VerbResume
		if paused {
			verb = inspect.VerbPause
		}
		order := Order{By: o.By, About: subscriber}
		if err := order.record(ctx, q, once.ActionID(ctx), verb, nil); err != nil {
			return err
		}
		return q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.RetryChannel})
	})
	return since, err
}

// ErrSubscriberInUse is returned by [Forget] and [Rename] if a running worker serves the
// subscriber.
var ErrSubscriberInUse = errors.New("a running worker has this subscriber: stop that worker, or deploy it without the subscriber")

// Forget permanently removes a subscriber that no running worker serves. Its undelivered events and
// dead letters no longer keep events from being archived. Removing the last subscriber of a group
// also removes the group.
//
// Forgetting [groups.OwnPoller] records that the service has retired the poller that it ran before
// adopting Outbox. That poller's dead letters are kept.
//
// All retries and dead letters change in one transaction, which grows with their number.
func Forget(ctx context.Context, db transaction.DB, subscriber string) (err error) {
	defer errtext.Wrap(&err, "forget")
	return changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		if err := checkExistsAndUnused(ctx, q, subscriber); err != nil {
			return err
		}
		g := all.groupOf(subscriber)
		if g.Name != "" && len(g.Subscribers) == 1 {
			return forgetGroup(ctx, q, g)
		}

		err := q.ForgetSubscriber(ctx, subscriber)
		if err != nil {
			return err
		}
		err = q.ForgetPeriods(ctx, subscriber)
		if err == nil && len(g.Subscribers) == 1 { // The unnamed group can run without subscribers.
			err = q.ForgetGroup(ctx, g.Name)
		}
		if err != nil || !g.HasPoller || subscriber != groups.OwnPoller {
			return err
		}
		return q.KeepPollersEvents(ctx)
	})
}

// Rename renames a subscriber, which keeps its progress, dead letters and paused state. No running
// worker may serve either name. The subscriber stays in its group, so in a named group both names
// must begin with "group/".
//
// If the new name is registered too, the two merge. An event that either name has handled stays
// handled, and any other event that either name lacks is delivered once. A version that still has
// the old name, and not the new one, renames the subscriber back.
//
// All retries and dead letters change in one transaction, which grows with their number. A merge
// also moves all undelivered events in that transaction.
func Rename(ctx context.Context, db transaction.DB, subscriber, newName string) (err error) {
	defer errtext.Wrap(&err, "rename")
	return changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		if err := checkExistsAndUnused(ctx, q, subscriber); err != nil || subscriber == newName {
			return err
		}
		g := all.groupOf(subscriber)
		if g.HasPoller && subscriber == groups.OwnPoller {
			return errOwnPoller
		}

		local := groups.Local(g.Name, newName)
		if err := dispatch.CheckName(local); err != nil {
			return err
		}
		if groups.Stored(g.Name, local) != newName {
			return fmt.Errorf("a subscriber stays in its group: the new name must begin with %q", g.Name+"/")
		}

		switch other := all.groupOf(newName); other {
		case nil:
			// The new name is free.
		case g:
			if err := checkNotInUse(ctx, q, newName); err != nil {
				return fmt.Errorf("%s: %w", newName, err)
			}
		default:
			return nameTakenError(other, newName)
		}

		editor := registration.Editor{Queries: q, PageSize: batchSize}
		return editor.Rename(ctx, g.Name, subscriber, newName)
	})
}

// checkExistsAndUnused returns an error if the subscriber is unknown, or a running worker serves
// it.
func checkExistsAndUnused(ctx context.Context, q *eventsdb.Queries, name string) error {
	if err := inspect.CheckSubscriberExists(ctx, q, name); err != nil {
		return err
	}
	return checkNotInUse(ctx, q, name)
}

// checkNotInUse returns [ErrSubscriberInUse] if a running worker serves the subscriber. Otherwise
// no worker can start serving it until the transaction ends.
func checkNotInUse(ctx context.Context, q *eventsdb.Queries, name string) error {
	free, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: name})
	if err == nil && !free {
		err = ErrSubscriberInUse
	}
	return err
}
