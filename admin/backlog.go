package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// Backlog is how many events are not published, and why. Each count stops at [CountAtMost] + 1, so
// that counting stays cheap.
type Backlog struct {
	Pending  int64 // never failed
	Retrying int64 // failed, and will be tried again
	Due      int64 // those of them whose time has come
	// Dead counts dead letters. An event counts for each of several subscribers that gave it up.
	Dead int64
	// PendingWhole is false if there were too many events to count, so that Pending is a lower
	// bound.
	PendingWhole bool
	// OldestPending is the id of the oldest event that never failed, and OldestPendingAge its age.
	// They are 0 if there is none, or if too many failed events come before it.
	OldestPending    int64
	OldestPendingAge time.Duration
	// NotifyQueue is how full the server's queue of notifications is, from 0 to 1. It fills while a
	// session that listens does not read.
	NotifyQueue float64
	// Subscribers has the subscribers that are paused, and those of several that lack published
	// events. Of the counts above, only Dead includes these events.
	Subscribers []SubscriberBacklog
	// At is when the events were counted, by the database's clock.
	At time.Time
}

// SubscriberBacklog is what one of several subscribers has yet to get. As in [Backlog], each count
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
}

// CountBacklog counts the events that are not published. With a repeatable read transaction, an
// event that changes meanwhile is counted once.
func CountBacklog(ctx context.Context, tx pgx.Tx) (b Backlog, err error) {
	defer wrap(&err, "count the backlog")
	return countBacklog(ctx, tx, CountAtMost, CountAtMost)
}

// countBacklog looks at no more events of each kind than most, and one. It looks for the oldest
// that never failed among the first so many.
func countBacklog(ctx context.Context, tx pgx.Tx, most, first int64) (b Backlog, err error) {
	bound := most + 1
	q := queries(tx)
	if _, err := q.TuneTransaction(ctx); err != nil {
		return b, err
	}
	server, err := q.ServerState(ctx)
	if err != nil {
		return b, err
	}
	b.At, b.NotifyQueue = server.Now.Time.UTC(), server.NotifyQueue
	unfailed, err := q.CountUnfailed(ctx, bound)
	if err != nil {
		return b, err
	}
	b.Pending, b.PendingWhole = unfailed.Pending, unfailed.Scanned < bound
	failed, err := q.CountFailed(ctx, bound)
	if err != nil {
		return b, err
	}
	b.Retrying, b.Due, b.Dead = failed.Retrying, failed.Due, failed.Dead
	owed, err := q.CountOwed(ctx, bound)
	if err != nil {
		return b, err
	}
	for _, o := range owed {
		b.Dead += o.Dead
		b.Subscribers = append(b.Subscribers, SubscriberBacklog{
			Subscriber: o.Subscriber, Aggregates: o.Aggregates, Dead: o.Dead, Oldest: o.Oldest, OldestAge: age(o.AgeS),
		})
	}
	if err := b.addPauses(ctx, q); err != nil {
		return b, err
	}
	oldest, err := q.OldestUnfailed(ctx, first+1)
	if errors.Is(err, pgx.ErrNoRows) {
		return b, nil
	}
	b.OldestPending, b.OldestPendingAge = oldest.ID, age(oldest.AgeS)
	return b, err
}

func (b *Backlog) addPauses(ctx context.Context, q *eventsdb.Queries) error {
	all, err := q.Subscribers(ctx)
	for _, s := range all {
		if !s.PausedAt.Valid {
			continue
		}
		i := slices.IndexFunc(b.Subscribers, func(of SubscriberBacklog) bool { return of.Subscriber == s.Name })
		if i < 0 {
			i = len(b.Subscribers)
			b.Subscribers = append(b.Subscribers, SubscriberBacklog{Subscriber: s.Name})
		}
		b.Subscribers[i].PausedAt = s.PausedAt.Time.UTC()
	}
	return err
}

func age(seconds float64) time.Duration { return time.Duration(max(0, seconds) * float64(time.Second)) }
