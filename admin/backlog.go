package admin

import (
	"time"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// Backlog counts the undelivered events of a group, for metrics. Each count stops at 100,001, so
// that counting stays cheap. Dead can be higher, because that limit applies separately to each
// subscriber's dead letters and to those stored in events.outbox.
type Backlog struct {
	// Pending counts the events that have never failed: those that are pending, waiting or held.
	Pending int64
	// Retrying counts the failed deliveries that will be attempted again. An event counts once for
	// each subscriber that failed.
	Retrying int64
	// Due counts the retrying deliveries whose next attempt is due.
	Due int64
	// Dead counts the dead letters. An event counts once for each subscriber that failed
	// permanently.
	Dead int64
	// PendingWhole is true if Pending is exact, and false if it is only a lower bound.
	PendingWhole bool
	// OldestPending is the id of the oldest event that has never failed, and OldestPendingAge is
	// its age. Both are 0 if there is no such event, or if too many failed events precede it.
	// Replayed events do not count.
	OldestPending    int64
	OldestPendingAge time.Duration
	// ExpiredWaiting counts the events of all groups that have outlived the worker's retention, 30
	// days by default, and wait for a dropped type, a standby or a missing subscriber. It covers
	// the oldest 10,000 events, and is updated every ten minutes.
	ExpiredWaiting int64
	// NotifyQueue is the usage of PostgreSQL's notification queue, from 0 to 1. The queue fills up
	// while a listening session does not read its notifications.
	NotifyQueue float64
	// Subscribers lists the subscribers that have undelivered events, are paused or are missing.
	Subscribers []SubscriberBacklog
	// Groups describes the workers of every group, not only of the counted one.
	Groups []GroupPresence
	// At is when the events were counted, by the database's clock.
	At time.Time
	// Scheduled counts the events that are scheduled for later. They belong to no group yet.
	Scheduled Scheduled
}

// SubscriberBacklog describes the undelivered events of one subscriber. As in [Backlog], each count
// covers at most 100,001 events.
type SubscriberBacklog struct {
	// Subscriber is the subscriber's name. The empty name stands for events without a subscriber.
	Subscriber string
	// PausedAt is when the subscriber was paused, or zero if it is not paused.
	PausedAt time.Time
	// Aggregates counts the aggregates that have undelivered events, excluding dead letters.
	Aggregates int64
	// Dead counts the subscriber's dead letters.
	Dead int64
	// Oldest is the id of the oldest undelivered event that is not a dead letter, and OldestAge is
	// its age. Both are 0 if there is no such event.
	Oldest    int64
	OldestAge time.Duration
	// Missing is true if the subscriber is registered, but its group's workers no longer run it.
	Missing bool
}

// GroupPresence describes how completely workers serve a group.
type GroupPresence struct {
	// Name is the group's name, or "" for the unnamed group.
	Name string
	// Partitions is how many of the group's 64 partitions have a worker.
	Partitions int
	// Differing counts the workers that stand by because their configuration differs from that of
	// the active workers.
	Differing int
	// BetweenRuns is true if the group has no worker, but its last drain has declared a deadline
	// for the next one, which has not passed. Such a group is not down.
	BetweenRuns bool
}

// Scheduled counts the events that are scheduled for later. Counting stops above 10,000. It has
// these fields:
//
//   - Readable (bool) is false if the role has no SELECT privilege on events.outbox_scheduled. The
//     other fields are then zero.
//   - Events ([Number]) counts all scheduled events.
//   - Overdue ([Number]) counts the events that are more than five seconds late, or that
//     events.outbox has rejected.
//   - FirstDue (time.Time) is the earliest due time, or zero if no event is scheduled.
type Scheduled = status.Scheduled

// Number is a count that may be a lower bound, because counting stops at a limit. It has two
// fields:
//
//   - N (int64) is the number of items that were counted.
//   - AtLeast (bool) is true if counting stopped at the limit, so that the real number may be
//     higher.
//
// Its method String formats it, such as "1,284", or "10,000+" for a lower bound. Of("event") adds a
// noun, as in "1 event" or "10,000+ events".
type Number = states.Number
