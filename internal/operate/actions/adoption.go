package actions

import (
	"context"
	"errors"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// errOwnPoller rejects renaming [groups.OwnPoller]. After a rename, named groups would wait for the
// poller forever.
var errOwnPoller = errors.New(groups.OwnPoller + " stands for your own poller: stop that, " +
	"and retire it with `outbox subscriber forget " + groups.OwnPoller + "`")

// afterUnnamedForgotten runs after a subscriber of the unnamed group is removed. If that was the
// group's last subscriber, it hands the unpublished events over to the named groups.
//
// If the subscriber was [groups.OwnPoller], its pending events that no named group wants become
// dead letters. Otherwise the failures stored in events.outbox are cleared, so that named groups
// can set published_at.
func afterUnnamedForgotten(ctx context.Context, q *eventsdb.Queries, wasPoller bool) error {
	if wasPoller {
		return q.KeepPollersEvents(ctx)
	}
	return q.ForgetRowFailures(ctx)
}

// handOverFailures extends a retry to the named groups, for events whose failure is stored in
// events.outbox. Named groups ignore the retry columns of that table, and their subscribers skip
// the dead letters that the service's own poller left there. So the event is queued in
// events.outbox_owed for each subscriber that skipped it.
//
// It returns the events that the unnamed group will retry. If there are only named groups, it
// instead returns the deliveries that they will attempt, and the number of events without a
// subscriber.
func handOverFailures(
	ctx context.Context, q *eventsdb.Queries, failed []int64,
) (forUnnamed []int64, forNamed []states.Part, unclaimed int, err error) {
	released, err := q.ReleaseWithheld(ctx, failed)
	if err != nil {
		return nil, nil, 0, err
	}
	onlyNamed, err := q.OnlyNamedGroups(ctx)
	if err != nil || !onlyNamed {
		return failed, nil, 0, err
	}

	for _, r := range released {
		forNamed = append(forNamed, states.Part{Event: r.ID, Subscriber: r.Name})
	}
	n, err := q.EndRowFailures(ctx, failed)
	return nil, forNamed, int(n), err
}
