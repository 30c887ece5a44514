package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	registration "github.com/outbox/outbox/internal/worker/roster"
)

// Errors of [RenameGroup] and [ForgetGroup].
var (
	ErrNoGroup    = errors.New("there is no such group")
	ErrGroupInUse = errors.New("a worker of the group is running: stop all of them first")
	ErrGroupTaken = errors.New("a group of the new name exists: choose another name, or forget that group first")
)

// ForgetGroup removes a stopped group with its subscribers, as [Forget] does for one of them. The
// empty name is that of the unnamed group.
func ForgetGroup(ctx context.Context, db DB, group string) (err error) {
	defer wrap(&err, "forget "+groupInWords(group))
	return changeRoster(ctx, db, func(q *eventsdb.Queries, all registered) error {
		g, err := all.find(group)
		if err != nil {
			return err
		}
		return forgetGroup(ctx, q, g)
	})
}

func forgetGroup(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow) error {
	if err := keepStopped(ctx, q, g); err != nil {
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
	return withPeriods(ctx, q, func() error {
		err := q.ForgetPeriodsOfGroup(ctx, g.Name)
		if err != nil || g.Name != "" {
			return err
		}
		return afterUnnamedForgotten(ctx, q, g.HasPoller)
	})
}

// periodsVersion is the first schema with periods and withheld dead letters.
const periodsVersion = 20

// withPeriods runs change unless the schema is older than periods. Renaming and forgetting must
// work there too, because `outbox migrate down` asks for them on the way to schema 15.
func withPeriods(ctx context.Context, q *eventsdb.Queries, change func() error) error {
	version, err := q.SchemaVersion(ctx)
	if err != nil || version < periodsVersion {
		return err
	}
	return change()
}

// RenameGroup gives a stopped group another name. Its subscribers keep their progress, failures and
// pauses. Either name can be empty, for the unnamed group. RenameGroup returns the subscribers' new
// names.
func RenameGroup(ctx context.Context, db DB, group, newName string) (subscribers []string, err error) {
	defer wrap(&err, "rename "+groupInWords(group))
	if err := groups.CheckName(newName); err != nil {
		return nil, err
	}
	err = changeRoster(ctx, db, func(q *eventsdb.Queries, all registered) error {
		g, err := all.find(group)
		if err != nil {
			return err
		}
		if g.HasPoller {
			return errOwnPoller
		}
		subscribers, err = all.namesIn(newName, g)
		if err != nil {
			return err
		}
		if err := keepStopped(ctx, q, g); err != nil {
			return err
		}
		if err := moveGroup(ctx, q, g, newName); err != nil {
			return err
		}
		for i, name := range g.Subscribers {
			if err := rename(ctx, q, name, subscribers[i]); err != nil {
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

// moveGroup also converts the group's progress: only the unnamed group uses the events' columns.
func moveGroup(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow, to string) error {
	err := withPeriods(ctx, q, func() error { return movePeriods(ctx, q, g.Name, to) })
	if err != nil {
		return err
	}
	switch {
	case g.Name == "":
		return nameGroup(ctx, q, g.Subscribers, to)
	case to == "":
		return q.UnnameGroup(ctx, g.Name)
	}
	return q.RenameGroup(ctx, eventsdb.RenameGroupParams{Name: g.Name, NewName: to})
}

// nameGroup names the unnamed group. The dead letters that none of its subscribers wants stay dead.
func nameGroup(ctx context.Context, q *eventsdb.Queries, subscribers []string, name string) error {
	err := q.NameGroup(ctx, name)
	if err != nil {
		return err
	}
	return withPeriods(ctx, q, func() error {
		for _, subscriber := range subscribers {
			// Without an unnamed group all of them count as adopted, so no time is needed.
			all := eventsdb.PassDeadLettersParams{Subscriber: subscriber, Patterns: []string{"%"}}
			err := registration.PassDeadLetters(ctx, q, all, func() int64 { return batchSize })
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// keepStopped returns [ErrGroupInUse], or keeps the group from starting during the transaction.
func keepStopped(ctx context.Context, q *eventsdb.Queries, g *eventsdb.GroupsToChangeRow) error {
	if g.Name != "" && g.Number == 0 {
		return errors.New("events.outbox_group has lost the group: run `outbox migrate up`")
	}
	stopped, err := q.GroupStopped(ctx, pgnames.KeysOf(g.Number).Owner)
	if err == nil && !stopped {
		err = ErrGroupInUse
	}
	return err
}

// changeRoster changes which groups and subscribers there are, while no worker can register.
// Foreign keys make a subscriber's bits and owed rows follow it.
func changeRoster(ctx context.Context, db DB, change func(*eventsdb.Queries, registered) error) error {
	return changeOwedIn(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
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

// registered has all groups with their subscribers.
type registered []eventsdb.GroupsToChangeRow

// find returns a group, or [ErrNoGroup] with the names that exist.
func (r registered) find(group string) (*eventsdb.GroupsToChangeRow, error) {
	if len(r) == 0 {
		return nil, fmt.Errorf("%w: no worker has run yet", ErrNoGroup)
	}
	var known []string
	for i, g := range r {
		if g.Name == group {
			return &r[i], nil
		}
		known = append(known, cmp.Or(g.Name, "''"))
	}
	return nil, fmt.Errorf("%w; the known ones are %s", ErrNoGroup, strings.Join(known, ", "))
}

// groupOf returns the group of a subscriber, or nil.
func (r registered) groupOf(subscriber string) *eventsdb.GroupsToChangeRow {
	for i, g := range r {
		if slices.Contains(g.Subscribers, subscriber) {
			return &r[i]
		}
	}
	return nil
}

// namesIn returns the names of g's subscribers under a new name of g, if g can have that name.
func (r registered) namesIn(newName string, g *eventsdb.GroupsToChangeRow) (names []string, err error) {
	for _, other := range r {
		if other.Name == newName {
			return nil, ErrGroupTaken
		}
		if newName == "" && other.Stamps && other.Name != g.Name {
			return nil, fmt.Errorf("%s has an audit or OnPublished, which cannot work beside an unnamed group", groupInWords(other.Name))
		}
	}
	for _, name := range g.Subscribers {
		name = movedName(name, g.Name, newName)
		if other := r.groupOf(name); other != nil {
			return nil, takenBy(other, name)
		}
		names = append(names, name)
	}
	return names, nil
}

func takenBy(g *eventsdb.GroupsToChangeRow, subscriber string) error {
	return fmt.Errorf("%s has a subscriber %q already", groupInWords(g.Name), subscriber)
}

// movedName returns the stored name that a subscriber has under a new name of its group.
func movedName(subscriber, group, newGroup string) string {
	return groups.Stored(newGroup, localName(group, subscriber))
}

// localName returns the name that a subscriber has in its program.
func localName(group, stored string) string {
	if group == "" {
		return stored
	}
	return strings.TrimPrefix(stored, group+"/")
}

func groupInWords(name string) string {
	if name == "" {
		return "the unnamed group"
	}
	return fmt.Sprintf("group %q", name)
}
