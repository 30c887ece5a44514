package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// UnknownSubscriberError names a subscriber that no worker has had.
type UnknownSubscriberError struct {
	Name  string
	Known []string
}

// Error also says which subscribers there are. If the name is an address, typed by mistake, Error
// shows only its scheme: the rest can be secret.
func (e *UnknownSubscriberError) Error() string {
	name := e.Name
	if scheme, _, isAddress := strings.Cut(name, "://"); isAddress {
		name = scheme + "://…"
	}
	if len(e.Known) == 0 {
		return fmt.Sprintf("there is no subscriber %q: no worker has run yet", name)
	}
	return fmt.Sprintf("there is no subscriber %q; the known ones are %s", name, strings.Join(e.Known, ", "))
}

// SubscribedTypes returns a subscriber's event types as its workers have registered them, such as
// OrderPaid or Invoice*. It returns none if only workers before schema 16 have had the subscriber.
func SubscribedTypes(ctx context.Context, db DB, subscriber string) (types []string, err error) {
	defer wrapError(&err, "read the subscribed types")
	q := queries(db)
	types, err = q.SubscribedTypes(ctx, subscriber)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, checkSubscriberExists(ctx, q, subscriber)
	}
	return types, err
}

// Pause keeps events from a subscriber until [Resume]. Its events wait, and the other subscribers
// go on. Handlers that are running finish. All replicas obey, also after a restart. Pause returns
// since when the subscriber is paused.
func Pause(ctx context.Context, db DB, subscriber string, o Order) (since time.Time, err error) {
	defer wrapError(&err, "pause")
	return setPaused(ctx, db, subscriber, true, o)
}

// Resume ends a pause. Everything that waits for the subscriber goes out at once, also what failed
// and waits for its next attempt.
func Resume(ctx context.Context, db DB, subscriber string, o Order) (err error) {
	defer wrapError(&err, "resume")
	_, err = setPaused(ctx, db, subscriber, false, o)
	return err
}

func setPaused(ctx context.Context, db DB, subscriber string, paused bool, o Order) (since time.Time, err error) {
	err = inTransaction(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		at, err := q.PauseSubscriber(ctx, eventsdb.PauseSubscriberParams{Name: subscriber, Paused: paused})
		if errors.Is(err, pgx.ErrNoRows) {
			return checkSubscriberExists(ctx, q, subscriber)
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

// ErrSubscriberInUse is returned for a subscriber that a running worker has.
var ErrSubscriberInUse = errors.New("a running worker has this subscriber: replace it by one without it, or stop it")

// Forget removes a subscriber that no worker has any more. What it had yet to get, and its dead
// letters, are no reason any more to keep the events. A group goes with its last subscriber.
//
// Forgetting [OwnPoller] retires the poller of an adopted table. Its dead letters stay.
func Forget(ctx context.Context, db DB, subscriber string) (err error) {
	defer wrapError(&err, "forget")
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
		return ifSchemaHasPeriods(ctx, q, func() error {
			err := q.ForgetPeriods(ctx, subscriber)
			if err != nil || g.Name != "" {
				return err
			}
			return afterUnnamedForgotten(ctx, q, g.HasPoller && subscriber == OwnPoller)
		})
	})
}

// ErrNameTaken is returned by [Rename] if a subscriber of the new name has yet to get events.
var ErrNameTaken = errors.New("a subscriber of the new name has yet to get events")

// Rename gives a subscriber another name. It keeps its place, its dead letters and its pause. No
// worker may run with either name. The subscriber stays in its group, so in a named group both
// names begin with "group/".
func Rename(ctx context.Context, db DB, subscriber, newName string) (err error) {
	defer wrapError(&err, "rename")
	return changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		if err := checkExistsAndUnused(ctx, q, subscriber); err != nil || subscriber == newName {
			return err
		}
		g := all.groupOf(subscriber)
		if g.HasPoller && subscriber == OwnPoller {
			return errOwnPoller
		}
		local := localName(g.Name, newName)
		if err := dispatch.CheckName(local); err != nil {
			return err
		}
		if groups.Stored(g.Name, local) != newName {
			return fmt.Errorf("a subscriber stays in its group: the new name must begin with %q", g.Name+"/")
		}
		switch other := all.groupOf(newName); other {
		case nil:
		case g:
			if err := releaseName(ctx, q, newName, subscriber); err != nil {
				return err
			}
		default:
			return nameTakenError(other, newName)
		}
		err := ifSchemaHasPeriods(ctx, q, func() error { return renamePeriods(ctx, q, g.Name, subscriber, newName) })
		if err != nil {
			return err
		}
		return renameSubscriber(ctx, q, subscriber, newName)
	})
}

// renameSubscriber moves a subscriber's rows to a free name. The history of attempts follows only if the role
// may change it, so that a role with the grants of schema 15 can still rename.
func renameSubscriber(ctx context.Context, q *eventsdb.Queries, name, newName string) error {
	if err := q.RenameSubscriber(ctx, eventsdb.RenameSubscriberParams{Name: name, NewName: newName}); err != nil {
		return err
	}
	if allowed, err := q.MayRenameAttempts(ctx); err != nil || !allowed {
		return err
	}
	return q.RenameAttempts(ctx, eventsdb.RenameAttemptsParams{Name: name, NewName: newName})
}

// releaseName forgets a subscriber whose name another one takes, unless that would lose events.
func releaseName(ctx context.Context, q *eventsdb.Queries, name, successor string) error {
	wouldLoseEvents, err := q.LacksMore(ctx, eventsdb.LacksMoreParams{Name: name, Other: successor})
	if err != nil {
		return err
	}
	if wouldLoseEvents {
		return ErrNameTaken
	}
	if err := checkNotInUse(ctx, q, name); err != nil {
		return err
	}
	return q.ForgetSubscriber(ctx, name)
}

// checkExistsAndUnused returns an error for a subscriber that does not exist, or that a running worker has.
func checkExistsAndUnused(ctx context.Context, q *eventsdb.Queries, name string) error {
	if err := checkSubscriberExists(ctx, q, name); err != nil {
		return err
	}
	return checkNotInUse(ctx, q, name)
}

// checkNotInUse returns [ErrSubscriberInUse] if a running worker has the subscriber.
func checkNotInUse(ctx context.Context, q *eventsdb.Queries, name string) error {
	free, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: name})
	if err == nil && !free {
		err = ErrSubscriberInUse
	}
	return err
}

// checkSubscriberExists returns an [*UnknownSubscriberError] if no worker has had the subscriber.
func checkSubscriberExists(ctx context.Context, q *eventsdb.Queries, name string) error {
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
