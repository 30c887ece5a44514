package actions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	registration "github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Errors of [RenameGroup] and [ForgetGroup].
var (
	// ErrNoGroup means that no group has the given name.
	ErrNoGroup = errors.New("there is no such group")
	// ErrGroupInUse means that a worker of the group is still running.
	ErrGroupInUse = errors.New("a worker of the group is running: stop all of them first")
	// ErrGroupTaken means that another group has the new name, and no subscriber of the same name.
	ErrGroupTaken = errors.New("a group with the new name exists, and the two share no subscriber's name: choose another name or, to merge them, first use `outbox subscriber rename`")
)

// ForgetGroup removes a group and all its subscribers, as [Forget] does for one subscriber. The
// group's workers must be stopped. The empty name selects the unnamed group.
func ForgetGroup(ctx context.Context, db transaction.DB, group string) (err error) {
	defer errtext.Wrap(&err, "forget "+describeGroup(group))
	return changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		g, err := all.find(group)
		if err != nil {
			return err
		}
		return forgetGroup(ctx, q, g)
	})
}

// forgetGroup deletes g, its subscribers, and the subscriptions that its standbys have recorded.
func forgetGroup(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow) error {
	if err := lockStoppedGroup(ctx, q, g); err != nil {
		return err
	}
	for _, name := range g.Subscribers {
		if err := q.ForgetSubscriber(ctx, name); err != nil {
			return err
		}
	}
	err := q.ForgetGroup(ctx, g.Name)
	if err != nil {
		return err
	}
	err = q.ForgetPeriodsOfGroup(ctx, g.Name)
	if err != nil || !g.HasPoller {
		return err
	}
	return q.KeepPollersEvents(ctx)
}

// RenameGroup renames a group, and returns the new names of its subscribers. They keep their
// progress, failures and paused state. The group's workers must be stopped. Either name can be
// empty, which means the unnamed group.
//
// If the service has already run under the new name, so that both groups have a subscriber of the
// same name, the groups merge as subscribers do in [Rename]. Both must be stopped then.
func RenameGroup(ctx context.Context, db transaction.DB, group, newName string) (subscribers []string, err error) {
	defer errtext.Wrap(&err, "rename "+describeGroup(group))
	if err := groups.CheckName(newName); err != nil {
		return nil, err
	}
	err = changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		g, err := all.find(group)
		if err != nil {
			return err
		}
		if g.HasPoller {
			return errOwnPoller
		}
		all, err = mergeGroup(ctx, q, all, g, newName)
		if err != nil {
			return err
		}
		subscribers, err = all.renamedSubscribers(newName, g)
		if err != nil {
			return err
		}

		if err := lockStoppedGroup(ctx, q, g); err != nil {
			return err
		}
		if err := moveGroup(ctx, q, g, newName); err != nil {
			return err
		}
		for i, name := range g.Subscribers {
			if err := registration.RenameRows(ctx, q, name, subscribers[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return subscribers, nil
}

// mergeGroup frees newName if the group of that name shares a subscriber's name with g, and returns
// the groups that remain. Those subscribers merge into the ones of g. The others keep their rows,
// and so become part of g when it gets the name.
func mergeGroup(ctx context.Context, q *eventsdb.Queries, all groupList, g *eventsdb.GroupsToChangeRow, newName string) (groupList, error) {
	i := slices.IndexFunc(all, func(other eventsdb.GroupsToChangeRow) bool { return other.Name == newName })
	isShared := func(name string) bool { return slices.Contains(all[i].Subscribers, movedName(name, g.Name, newName)) }
	if i < 0 || g.Name == newName || !slices.ContainsFunc(g.Subscribers, isShared) {
		return all, nil
	}
	for _, stopped := range []*eventsdb.GroupsToChangeRow{g, &all[i]} {
		if err := lockStoppedGroup(ctx, q, stopped); err != nil {
			return nil, err
		}
	}
	editor := registration.Editor{Queries: q, PageSize: batchSize}
	for _, name := range g.Subscribers {
		if err := editor.Merge(ctx, g.Name, name, newName, movedName(name, g.Name, newName)); err != nil {
			return nil, err
		}
	}
	return slices.Concat(all[:i], all[i+1:]), q.ForgetGroup(ctx, newName)
}

// moveGroup renames g itself, but not its subscribers.
func moveGroup(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow, to string) error {
	if g.Name == "" {
		if err := (registration.Editor{Queries: q, PageSize: batchSize}).ConvertStopped(ctx); err != nil {
			return err
		}
	}
	if err := movePeriods(ctx, q, g.Name, to); err != nil {
		return err
	}
	return q.RenameGroup(ctx, eventsdb.RenameGroupParams{Name: g.Name, NewName: to})
}

// lockStoppedGroup keeps the workers of g from starting until the transaction ends. It returns
// [ErrGroupInUse] if one is running.
func lockStoppedGroup(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow) error {
	if g.Name != "" && g.Number == 0 {
		return errors.New("events.outbox_group has lost the group: run `outbox migrate up`")
	}
	stopped, err := q.GroupStopped(ctx, pgnames.KeysOf(g.Number).Owner)
	if err == nil && !stopped {
		err = ErrGroupInUse
	}
	return err
}

// changeRoster runs change in a transaction that holds the lock on the roster (the registered
// groups and subscribers), so that no worker can register meanwhile.
func changeRoster(ctx context.Context, db transaction.DB, change func(*eventsdb.Queries, groupList) error) error {
	return transaction.ChangeDeliveries(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
		// Foreign keys cascade a rename or a deletion to the subscriber's rows in
		// events.outbox_mark and events.outbox_owed. Cascading works only while triggers are
		// enabled.
		if err := pgsession.CheckTriggers(ctx, tx); err != nil {
			return err
		}
		if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
			return err
		}
		all, err := q.GroupsToChange(ctx)
		if err != nil {
			return err
		}
		return change(q, all)
	})
}

// groupList holds all registered groups with their subscribers.
type groupList []eventsdb.GroupsToChangeRow

// find returns the group with the given name, or an [ErrNoGroup] that lists the existing names.
func (l groupList) find(group string) (*eventsdb.GroupsToChangeRow, error) {
	if len(l) == 0 {
		return nil, fmt.Errorf("%w: no worker has run yet", ErrNoGroup)
	}
	var known []string
	for i, g := range l {
		if g.Name == group {
			return &l[i], nil
		}
		known = append(known, cmp.Or(g.Name, "''"))
	}
	return nil, fmt.Errorf("%w; the known ones are %s", ErrNoGroup, strings.Join(known, ", "))
}

// groupOf returns the group of a subscriber, or nil.
func (l groupList) groupOf(subscriber string) *eventsdb.GroupsToChangeRow {
	for i, g := range l {
		if slices.Contains(g.Subscribers, subscriber) {
			return &l[i]
		}
	}
	return nil
}

// renamedSubscribers returns the names that the subscribers of g would have if g were called
// newName. It returns an error if the rename would conflict with another group.
func (l groupList) renamedSubscribers(newName string, g *eventsdb.GroupsToChangeRow) (names []string, err error) {
	for _, other := range l {
		if other.Name == newName {
			return nil, ErrGroupTaken
		}
	}

	for _, name := range g.Subscribers {
		name = movedName(name, g.Name, newName)
		if other := l.groupOf(name); other != nil {
			return nil, nameTakenError(other, name)
		}
		names = append(names, name)
	}
	return names, nil
}

func nameTakenError(g *eventsdb.GroupsToChangeRow, subscriber string) error {
	return fmt.Errorf("%s has a subscriber %q already", describeGroup(g.Name), subscriber)
}

// movedName returns the stored name of subscriber after group is renamed to newGroup.
func movedName(subscriber, group, newGroup string) string {
	return groups.Stored(newGroup, groups.Local(group, subscriber))
}

func describeGroup(name string) string {
	if name == "" {
		return "the unnamed group"
	}
	return fmt.Sprintf("group %q", name)
}
