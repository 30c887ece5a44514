package roster

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// addSubscribers writes down the new subscribers of a program, and where each of them begins.
func (r *Registrar) addSubscribers(ctx context.Context, q *eventsdb.Queries, s stored, c changes, progress *progress) error {
	if s.hasOwnPoller() {
		err := r.endPollersAttempts(ctx, q)
		if err != nil {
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

// addToUnnamedGroup adds a subscriber that begins with the unpublished events. It obeys the dead
// letters in their columns. Those that move to the heirs would look pending, so it passes them.
func (r *Registrar) addToUnnamedGroup(ctx context.Context, q *eventsdb.Queries, sub Subscriber, heirs []Subscriber) error {
	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{Name: sub.Name, Types: sub.Types, Patterns: sub.Patterns, Since: never})
	if err != nil || len(heirs) == 0 {
		return err
	}
	return PassDeadLetters(ctx, q, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: wanted(heirs).WantedTypes, Before: never}, r.beginPage)
}

// addToNamedGroup adds a subscriber that begins with the events that were unpublished at a time:
// now, the one that the program asks for, or the start of the first standby that had the
// subscriber.
//
// No index has published_at, so only a walk finds the events of any time in the past. For now and
// for a standby's start they are known, and become the subscriber's checkpoint.
func (r *Registrar) addToNamedGroup(ctx context.Context, q *eventsdb.Queries, s stored, sub Subscriber, beginsNow bool) error {
	since := pgtype.Timestamptz{Time: r.Since, Valid: true}
	var standby *periods.Period
	for _, period := range r.periodsOf(s, sub) {
		if period.HasEventsFor(sub.Types) && period.Since.Before(since.Time) {
			since.Time = period.Since
			standby = &period
		}
	}
	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{Name: sub.Name, GroupName: r.Group, Types: sub.Types, Patterns: sub.Patterns, Since: since})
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
	return r.servePeriods(ctx, q, s, sub)
}

// beginCheckpoint gives a new subscriber the events that are unpublished now, or that were at the
// start of a standby's period, unless that is nil.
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
