package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Awaited is a subscription that the group's active workers do not serve. Either a standby replica
// has recorded it, as in a rolling deploy that adds an event type, or a release has dropped it.
//
// The matching events are delivered when a replica with the subscription takes over. Until then,
// the subscription does not keep them from being marked as published or archived.
type Awaited struct {
	Subscriber string    // the subscriber's name
	Types      []string  // the event types that the active workers skip
	Since      time.Time // when the events began to wait
	Events     Number    // the number of matching events committed since then
	Dropped    bool      // whether the subscriber has had all of these types in an earlier release
}

// ForgetStandby ends the wait for a group's [Awaited] subscriptions, and returns them. Use it after
// abandoning a canary, or after dropping a type for good. The empty name selects the unnamed group.
//
// The waiting events stay in the table, but a later replica with those subscriptions will not
// receive them. A standby that is still running records its subscriptions again.
func ForgetStandby(ctx context.Context, db DB, group string) (ended []Awaited, err error) {
	defer wrapError(&err, "forget the standbys of "+describeGroup(group))
	err = changeRoster(ctx, db, func(q *eventsdb.Queries, all groupList) error {
		_, err := all.find(group)
		if err != nil {
			return err
		}
		ended, err = readAwaited(ctx, q, group)
		if err != nil {
			return err
		}
		if err := q.ForgetCatchAll(ctx, group); err != nil {
			return err
		}
		return q.ForgetPeriodsOfGroup(ctx, group)
	})
	if err != nil {
		return nil, err
	}
	return ended, nil
}

// readAwaited returns a group's awaited subscriptions, sorted by subscriber.
func readAwaited(ctx context.Context, q *eventsdb.Queries, group string) ([]Awaited, error) {
	bySubscriber, err := periods.Read(ctx, q, group)
	if err != nil {
		return nil, err
	}
	var list []Awaited
	for _, name := range slices.Sorted(maps.Keys(bySubscriber)) {
		awaited, err := countAwaited(ctx, q, bySubscriber[name])
		if err != nil {
			return nil, err
		}
		if len(awaited.Types) > 0 {
			list = append(list, awaited)
		}
	}
	return list, nil
}

// These limits bound how many events [countAwaited] examines for one subscriber.
const (
	maxAwaitedScan  = 50_000
	awaitedPageSize = 10_000
)

// countAwaited sums up the periods of one subscriber. A period is a time span in which the active
// workers skip types that another release wants. A period that has ended counts only if events
// were skipped during it.
func countAwaited(ctx context.Context, q *eventsdb.Queries, list []periods.Period) (Awaited, error) {
	awaited := Awaited{Subscriber: list[0].Subscriber, Dropped: true}
	var scanned int64
	for i, period := range list {
		waiting := period.Waiting().Include
		if len(waiting) == 0 {
			continue
		}

		var events int64
		search := periods.NewSearch()
		for !search.Done && scanned+search.Scanned < maxAwaitedScan {
			ids, err := search.Next(ctx, q, period, waiting, awaitedPageSize)
			if err != nil {
				return awaited, err
			}
			events += int64(len(ids))
		}
		scanned += search.Scanned
		if events == 0 && i < len(list)-1 {
			continue
		}

		awaited.Types = periods.Union(awaited.Types, waiting)
		awaited.Dropped = awaited.Dropped && period.Dropped
		awaited.Since = cmp.Or(awaited.Since, period.Since.UTC())
		awaited.Events.N += events
		awaited.Events.AtLeast = awaited.Events.AtLeast || !search.Done
	}
	return awaited, nil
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

// awaitedProblems reports the events that wait for a release which is not running. While a
// standby is connected, [ProblemDiffering] covers them instead.
func (o *Overview) awaitedProblems(g *Group) []Problem {
	if len(g.Differing) > 0 {
		return nil
	}
	var problems []Problem
	for _, awaited := range g.Awaited {
		if awaited.Events == (Number{}) {
			continue
		}
		title := awaited.Events.Of("event") + " wait for a new release of " + awaited.Subscriber
		if awaited.Events == (Number{N: 1}) {
			title = "1 event waits for a new release of " + awaited.Subscriber
		}
		cause := "At %s a standby subscribed it to %s, but no such replica has taken over. "
		if awaited.Dropped {
			cause = "At %s a release dropped its subscription to %s. "
		}
		problems = append(problems, Problem{
			deliberate: awaited.Dropped,
			Kind:       ProblemAwaited,
			Group:      g.Name,
			Subscriber: awaited.Subscriber,
			Events:     awaited.Events.N,
			Title:      title,
			Text: fmt.Sprintf(cause+"Events since then hold up neither published_at nor the archive.",
				words.Clock(awaited.Since, o.At), strings.Join(awaited.Types, ", ")),
			Remedies: []Remedy{
				thenCheck("Deploy a release with that subscription, which then gets the events"),
				{"If no such release will come, give the events up", "outbox group forget-standby " + cmp.Or(g.Name, "''")},
			},
		})
	}
	return problems
}
