package admin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Backlog is how many events subscribers lack, and why. Each count stops at [CountAtMost] + 1, so
// that counting stays cheap.
type Backlog struct {
	Pending  int64 // never failed: pending, waiting or held
	Retrying int64 // failed, and will be tried again; once for each subscriber
	Due      int64 // those of them whose time has come
	// Dead counts dead letters. An event counts for each of several subscribers that gave it up.
	Dead int64
	// PendingWhole is false if there were too many events to count, so that Pending is a lower
	// bound.
	PendingWhole bool
	// OldestPending is the id of the oldest event that never failed, and OldestPendingAge its age.
	// They are 0 if there is none, or if too many failed events come before it. Replays do not count.
	OldestPending    int64
	OldestPendingAge time.Duration
	// NotifyQueue is how full the server's queue of notifications is, from 0 to 1. It fills while a
	// session that listens does not read.
	NotifyQueue float64
	// Subscribers has the subscribers that lack events, are paused or are missing.
	Subscribers []SubscriberBacklog
	// Groups has the workers of every group, also if the events of only one were counted.
	Groups []GroupPresence
	// At is when the events were counted, by the database's clock.
	At time.Time
	// Scheduled counts the events for later, which belong to no group yet.
	Scheduled Scheduled
}

// SubscriberBacklog is what a subscriber has yet to get. As in [Backlog], each count
// looks at no more than [CountAtMost] + 1 events.
type SubscriberBacklog struct {
	Subscriber string    // empty: events that nobody subscribes to
	PausedAt   time.Time // zero: it is not paused
	Aggregates int64     // in which it has yet to get an event, dead letters aside
	Dead       int64
	// Oldest is the id of the oldest of those events, and OldestAge its age. They are 0 if there is
	// none.
	Oldest    int64
	OldestAge time.Duration
	Missing   bool // its group runs without it
}

// GroupPresence says whether a group has its workers.
type GroupPresence struct {
	Name       string // empty: the unnamed group
	Partitions int    // how many of its 64 have a worker
	Differing  int    // workers that stand by because they run another program
}

// CountBacklog counts the events of all groups. With a repeatable read transaction, an event that
// changes meanwhile is counted once.
func CountBacklog(ctx context.Context, tx pgx.Tx) (b Backlog, err error) {
	return countBacklog(ctx, tx, nil)
}

// CountGroupBacklog is [CountBacklog] for the subscribers of one group; "" is the unnamed one.
func CountGroupBacklog(ctx context.Context, tx pgx.Tx, group string) (Backlog, error) {
	return countBacklog(ctx, tx, &group)
}

func countBacklog(ctx context.Context, tx pgx.Tx, group *string) (b Backlog, err error) {
	defer wrapError(&err, "count the backlog")
	r, err := readRoster(ctx, queries(tx))
	if err != nil {
		return b, err
	}
	server, err := r.q.ServerState(ctx)
	if err != nil {
		return b, err
	}
	b.At = server.Now.Time.UTC()
	b.NotifyQueue = server.NotifyQueue
	b.Scheduled, err = countScheduled(ctx, r.q, b.At)
	if err != nil {
		return b, err
	}
	groups, _, err := r.readGroups(ctx)
	if err != nil {
		return b, err
	}
	for _, g := range groups {
		if g.OwnPoller { // it never has a worker, so it must not count as down
			continue
		}
		b.Groups = append(b.Groups, GroupPresence{g.Name, g.Partitions(), len(g.Differing)})
	}
	if group != nil {
		r = r.forGroup(*group)
	}
	for _, m := range r.membersWhere((*member).isFormer) {
		m.Registered = false // only its owed rows count: nothing waits for the rest
	}
	counter, err := r.countEvents(ctx, b.At, CountAtMost, nil)
	if err != nil {
		return b, err
	}
	const bound = CountAtMost + 1
	t := &counter.total
	b.Pending = min(t.pending+t.held, bound)
	b.Retrying = min(t.retrying, bound)
	b.Due = min(t.due, bound)
	b.Dead = t.dead
	b.PendingWhole = !t.capped
	b.OldestPending = t.firstPending.id
	b.OldestPendingAge = t.firstPending.age(b.At)
	for _, m := range r.members {
		if t := counter.subscribers[m.Name]; t.undelivered+t.dead > 0 || m.PausedAt.Valid || m.missing {
			b.Subscribers = append(b.Subscribers, SubscriberBacklog{
				Subscriber: m.Name, PausedAt: finiteOrZero(m.PausedAt), Missing: m.missing, Aggregates: min(int64(len(t.aggregates)), bound), Dead: t.dead,
				Oldest: t.oldest.id, OldestAge: t.oldest.age(b.At),
			})
		}
	}
	return b, nil
}

func secondsToAge(seconds float64) time.Duration { return time.Duration(max(0, seconds) * float64(time.Second)) }
