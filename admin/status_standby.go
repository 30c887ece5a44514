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

// Awaited is a subscription that a standby has recorded, and that the workers of its group do not
// serve. Its events are delivered when a replica with the subscription takes over. They hold up
// neither published_at nor the archive.
type Awaited struct {
	Subscriber string
	Types      []string
	Since      time.Time // when a standby first recorded it
	Events     Number    // that were committed since
}

// ForgetStandby ends the subscriptions that standbys of a group have recorded, as after a canary
// was rolled back, and returns them. A later replica with those subscriptions does not get the
// events that waited. The events stay in the table, and a standby that still runs records its
// subscriptions again. The empty name is that of the unnamed group.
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
		return q.ForgetPeriodsOfGroup(ctx, group)
	})
	if err != nil {
		return nil, err
	}
	return ended, nil
}

// readAwaited returns what the standbys of a group have recorded, by subscriber.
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

// So many pages of so many events are looked at for one subscriber.
const (
	maxAwaitedPages    = 5
	awaitedPageSize = 10_000
)

// countAwaited sums up the periods of one subscriber. A period that has ended counts only if events
// were skipped in it.
func countAwaited(ctx context.Context, q *eventsdb.Queries, list []periods.Period) (Awaited, error) {
	awaited := Awaited{Subscriber: list[0].Subscriber}
	pagesLeft := maxAwaitedPages
	for i, period := range list {
		waiting := period.Waiting()
		if len(waiting) == 0 {
			continue
		}
		var events int64
		search := periods.NewSearch()
		for !search.Done && pagesLeft > 0 {
			ids, err := search.Next(ctx, q, period, waiting, awaitedPageSize)
			if err != nil {
				return awaited, err
			}
			events += int64(len(ids))
			pagesLeft--
		}
		if events == 0 && i < len(list)-1 {
			continue
		}
		awaited.Types = periods.Union(awaited.Types, waiting)
		awaited.Since = cmp.Or(awaited.Since, period.Since.UTC())
		awaited.Events.N += events
		awaited.Events.AtLeast = awaited.Events.AtLeast || !search.Done
	}
	return awaited, nil
}

// renamePeriods gives a subscriber's periods to its new name. What a standby has recorded under
// that name ends, because the subscriber has got those events under its old name.
func renamePeriods(ctx context.Context, q *eventsdb.Queries, group, subscriber, newName string) error {
	err := q.ForgetPeriods(ctx, newName)
	if err != nil {
		return err
	}
	return q.MovePeriods(ctx, eventsdb.MovePeriodsParams{Subscriber: subscriber, NewName: newName, NewGroup: group})
}

// movePeriods gives the periods of a group's subscribers to a new name of the group.
func movePeriods(ctx context.Context, q *eventsdb.Queries, group, newGroup string) error {
	bySubscriber, err := periods.Read(ctx, q, group)
	if err != nil {
		return err
	}
	err = q.ForgetPeriodsOfGroup(ctx, newGroup)
	if err != nil {
		return err
	}
	for name := range bySubscriber {
		err = q.MovePeriods(ctx, eventsdb.MovePeriodsParams{Subscriber: name, NewName: movedName(name, group, newGroup), NewGroup: newGroup})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitedProblems names the events that wait for a standby which is gone. While that standby is
// there, the problem of differing programs says so.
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
		problems = append(problems, Problem{
			Kind:       ProblemAwaited,
			Group:      g.Name,
			Subscriber: awaited.Subscriber,
			Events:     awaited.Events.N,
			Title:      title,
			Text: fmt.Sprintf("A replica stood by at %s that subscribes it to %s, and no such replica has taken over. The events hold up neither published_at nor the archive.",
				words.Clock(awaited.Since, o.At), strings.Join(awaited.Types, ", ")),
			Remedies: []Remedy{
				thenCheck("Deploy that release, which then gets the events"),
				{"If it was rolled back for good", "outbox group forget-standby " + cmp.Or(g.Name, "''")},
			},
		})
	}
	return problems
}
