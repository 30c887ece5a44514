package admin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
)

// Backlog counts the undelivered events of an outbox, for metrics. Each count stops at
// [CountAtMost] + 1, so that counting stays cheap. Dead can be higher, because that limit applies
// separately to each subscriber's dead letters and to those stored in events.outbox.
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
	// NotifyQueue is the usage of PostgreSQL's notification queue, from 0 to 1. The queue fills up
	// while a listening session does not read its notifications.
	NotifyQueue float64
	// Subscribers lists the subscribers that have undelivered events, are paused or are missing.
	Subscribers []SubscriberBacklog
	// Groups describes the workers of every group, even if only one group's events were counted.
	Groups []GroupPresence
	// At is when the events were counted, by the database's clock.
	At time.Time
	// Scheduled counts the events that are scheduled for later. They belong to no group yet.
	Scheduled Scheduled
}

// SubscriberBacklog describes the undelivered events of one subscriber. As in [Backlog], each count
// covers at most [CountAtMost] + 1 events.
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
	// BetweenRuns is as in [Group].
	BetweenRuns bool
}

// CountGroupBacklog counts the undelivered events of one group's subscribers. The empty name selects
// the unnamed group. Use a REPEATABLE READ transaction, so that an event whose state changes
// meanwhile is counted exactly once.
func CountGroupBacklog(ctx context.Context, tx pgx.Tx, group string) (b Backlog, err error) {
	defer wrapError(&err, "count the backlog")
	r, err := states.ReadRoster(ctx, transaction.Queries(tx))
	if err != nil {
		return b, err
	}
	server, err := r.Queries.ServerState(ctx)
	if err != nil {
		return b, err
	}
	b.At = server.Now.Time.UTC()
	b.NotifyQueue = server.NotifyQueue
	b.Scheduled, err = countScheduled(ctx, r.Queries, b.At)
	if err != nil {
		return b, err
	}

	groups, _, err := readGroups(ctx, r, b.At)
	if err != nil {
		return b, err
	}
	for _, g := range groups {
		// An OwnPoller group stands for a poller that the service ran before it adopted Outbox.
		// Such a group never has a worker, so it must not be reported as down.
		if g.OwnPoller {
			continue
		}
		b.Groups = append(b.Groups, GroupPresence{g.Name, g.Partitions(), len(g.Differing), g.BetweenRuns})
	}

	r = r.ForGroup(group)
	for _, m := range r.MembersWhere((*states.Member).IsFormer) {
		// A subscriber that has left the unnamed group delays neither published_at nor the archive.
		// Treat it as unregistered, so that only its retries, dead letters and replays are counted.
		m.Registered = false
	}
	counter, err := r.CountEvents(ctx, b.At, CountAtMost, states.ForMetrics)
	if err != nil {
		return b, err
	}

	const bound = CountAtMost + 1
	total := &counter.Total
	b.Pending = min(total.Pending, bound)
	b.Retrying = min(total.Retrying, bound)
	b.Due = min(total.Due, bound)
	b.Dead = total.Dead
	b.PendingWhole = !total.Capped
	b.OldestPending = total.FirstPending.ID
	b.OldestPendingAge = total.FirstPending.Age(b.At)

	for _, m := range r.Members {
		counts := counter.PerSubscriber[m.Name]
		if counts.Undelivered+counts.Dead > 0 || m.PausedAt.Valid || m.Missing {
			b.Subscribers = append(b.Subscribers, SubscriberBacklog{
				Subscriber: m.Name,
				PausedAt:   pgvalue.FiniteOrZero(m.PausedAt),
				Missing:    m.Missing,
				Aggregates: min(counts.Aggregates, bound),
				Dead:       counts.Dead,
				Oldest:     counts.Oldest.ID,
				OldestAge:  counts.Oldest.Age(b.At),
			})
		}
	}
	return b, nil
}
