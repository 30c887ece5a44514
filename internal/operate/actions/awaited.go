package actions

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ForgetAwaited ends the wait for [status.Awaited] subscriptions, and returns them. Use it after
// abandoning a canary, or after dropping a type for good. The empty group is the unnamed one.
//
// An empty subscriber selects all subscribers of the group, and empty types select all their waits.
// Each type must be spelt as in [status.Awaited].Types: "Refund*" does not select "RefundIssued".
//
// The waiting events stay in the table, but a later replica with those subscriptions will not
// receive them. An event that another awaited type of its subscriber matches keeps waiting. A
// standby that is still running records its subscriptions again.
func ForgetAwaited(ctx context.Context, db transaction.DB, group, subscriber string, types []string) (ended []status.Awaited, err error) {
	defer errtext.Wrap(&err, "forget the standbys of "+describeGroup(group))
	err = changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		_, err := all.find(group)
		if err != nil {
			return err
		}
		bySubscriber, err := periods.Read(ctx, q, group)
		if err != nil {
			return err
		}
		if !strings.HasPrefix(subscriber, group+"/") {
			subscriber = groups.Stored(group, subscriber)
		}
		maps.DeleteFunc(bySubscriber, func(name string, _ []periods.Period) bool { return subscriber != "" && name != subscriber })

		forgotten := make(map[string][]periods.Period)
		remaining := make(map[string][]periods.Period)
		for name, list := range bySubscriber {
			forgotten[name], remaining[name] = splitPeriods(list, types)
		}
		ended, err = status.ListAwaited(ctx, q, forgotten)
		if err != nil {
			return err
		}
		for _, list := range remaining {
			if err := periods.Save(ctx, q, list); err != nil {
				return err
			}
		}
		if len(types) > 0 && !slices.Contains(types, "*") {
			return nil
		}
		return q.ForgetCatchAll(ctx, eventsdb.ForgetCatchAllParams{GroupName: group, Subscriber: subscriber})
	})
	if err != nil {
		return nil, err
	}
	return ended, nil
}

// splitPeriods returns two copies of list. The first awaits only the given types, and the second
// only the others. Empty types stand for all.
func splitPeriods(list []periods.Period, types []string) (selected, rest []periods.Period) {
	selected = slices.Clone(list)
	rest = slices.Clone(list)
	for i, period := range list {
		rest[i].Awaited = []string{}
		if len(types) > 0 {
			rest[i].Awaited = periods.Omit(period.Awaited, types)
		}
		selected[i].Awaited = periods.Omit(period.Awaited, rest[i].Awaited)
	}
	return selected, rest
}

// movePeriods moves the periods of all subscribers of group to newGroup.
func movePeriods(ctx context.Context, q *eventsdb.Queries, group, newGroup string) error {
	bySubscriber, err := periods.Read(ctx, q, group)
	if err != nil {
		return err
	}
	for name := range bySubscriber {
		err = q.ForgetPeriods(ctx, movedName(name, group, newGroup))
		if err != nil {
			return err
		}
		err = q.MovePeriods(ctx, eventsdb.MovePeriodsParams{
			Subscriber: name,
			NewName:    movedName(name, group, newGroup),
			NewGroup:   newGroup,
		})
		if err != nil {
			return err
		}
	}
	return nil
}
