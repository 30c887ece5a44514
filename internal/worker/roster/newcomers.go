package roster

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// addSubscribers registers the program's new subscribers and their starting positions.
func (r *Registrar) addSubscribers(ctx context.Context, q *eventsdb.Queries, s snapshot, c changes, progress *progress) error {
	if s.hasOwnPoller() {
		if err := r.endPollersAttempts(ctx, q); err != nil {
			return err
		}
	}
	for _, sub := range c.added {
		var err error
		if r.Group == "" {
			err = r.addToUnnamedGroup(ctx, q, sub, c.heirs)
		} else {
			err = r.addToNamedGroup(ctx, q, s, sub, progress.beginsNow)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// endPollersAttempts applies to a table that the service's own poller processed before Outbox
// adopted it. The events that this poller has given up on become dead letters.
func (r *Registrar) endPollersAttempts(ctx context.Context, q *eventsdb.Queries) error {
	p := eventsdb.EndPollersAttemptsParams{AfterID: math.MinInt64}
	for {
		p.PageSize = r.beginPage()
		page, err := q.EndPollersAttempts(ctx, p)
		if err != nil || page.Scanned < p.PageSize {
			return err
		}
		p.AfterID = page.LastID
	}
}

// addToUnnamedGroup adds a subscriber that starts with the unpublished events, except for the dead
// letters in the columns of events.outbox. Those dead letters are about to move to
// events.outbox_owed, as rows of heirs, the group's existing subscribers. The events would then
// look pending to the new subscriber, so they are marked as done for it.
func (r *Registrar) addToUnnamedGroup(ctx context.Context, q *eventsdb.Queries, sub Subscriber, heirs []Subscriber) error {
	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{Name: sub.Name, Types: sub.Types, Patterns: sub.Patterns, Since: infinity})
	if err != nil || len(heirs) == 0 {
		return err
	}
	return PassDeadLetters(ctx, q, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: flattenPatterns(heirs).WantedTypes, Before: infinity}, r.beginPage)
}

// addToNamedGroup adds a subscriber that starts with the events that were unpublished at its start
// time. That time is now or [Program.Since], unless a standby announced the subscriber earlier.
//
// published_at has no index, so an arbitrary start time in the past needs a full table scan. If the
// start time is now or that of a standby's announcement, the events are already known. They become
// the subscriber's checkpoint, the set of ids that it still has to read.
func (r *Registrar) addToNamedGroup(ctx context.Context, q *eventsdb.Queries, s snapshot, sub Subscriber, beginsNow bool) error {
	since := pgtype.Timestamptz{Time: r.Since, Valid: true}
	var standby *periods.Period
	for _, period := range r.periodsOf(s, sub) {
		if period.HasEventsFor(sub.Types) && period.Since.Before(since.Time) {
			since.Time = period.Since
			standby = &period
		}
	}

	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{
		Name:      sub.Name,
		GroupName: r.Group,
		Types:     sub.Types,
		Patterns:  sub.Patterns,
		Since:     since,
	})
	if err != nil {
		return err
	}
	err = PassDeadLetters(ctx, q, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: []string{"%"}, Before: since}, r.beginPage)
	if err != nil {
		return err
	}
	if beginsNow || standby != nil {
		err = r.beginCheckpoint(ctx, q, sub, standby)
		if err != nil {
			return err
		}
	}
	return r.markPeriodsServed(ctx, q, s, sub)
}

// beginCheckpoint creates a new subscriber's checkpoint. It covers the events that were unpublished
// when the standby's period began or, if standby is nil, those that are unpublished now.
func (r *Registrar) beginCheckpoint(ctx context.Context, q *eventsdb.Queries, sub Subscriber, standby *periods.Period) error {
	err := checkpoint.Begin(ctx, q, &r.advancer.Horizon, sub.Name, r.beginPage)
	if err != nil {
		return err
	}
	if standby != nil {
		return q.BeginWithPeriod(ctx, eventsdb.BeginWithPeriodParams{Subscriber: sub.Name, Number: standby.Number})
	}
	return q.BeginNow(ctx, sub.Name)
}
