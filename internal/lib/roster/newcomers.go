package roster

import (
	"context"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// addSubscribers writes down the new subscribers of a program, and where each of them begins.
func (r *Registrar) addSubscribers(ctx context.Context, q *eventsdb.Queries, s stored, c changes) error {
	if s.hasOwnPoller() {
		err := q.EndPollersAttempts(ctx)
		if err != nil {
			return err
		}
	}
	for _, sub := range c.added {
		var err error
		if r.Group == "" {
			err = r.addToUnnamedGroup(ctx, q, sub, c.heirs)
		} else {
			err = r.addToNamedGroup(ctx, q, s, sub)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addToUnnamedGroup adds a subscriber that begins with the unpublished events. It obeys the dead
// letters in their columns. Those that move to the heirs would look pending, so it passes them.
func (r *Registrar) addToUnnamedGroup(ctx context.Context, q *eventsdb.Queries, sub Subscriber, heirs []Subscriber) error {
	never := pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{Name: sub.Name, Types: sub.Types, Patterns: sub.Patterns, Since: never})
	if err != nil || len(heirs) == 0 {
		return err
	}
	return q.PassDeadLetters(ctx, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: wanted(heirs).WantedTypes, Before: never})
}

// addToNamedGroup adds a subscriber that begins with the events that were unpublished at a time:
// the one that the program asks for, or the start of the first standby that had the subscriber.
func (r *Registrar) addToNamedGroup(ctx context.Context, q *eventsdb.Queries, s stored, sub Subscriber) error {
	since := pgtype.Timestamptz{Time: r.Since, Valid: true}
	for _, period := range r.periodsOf(s, sub) {
		if period.HasEventsFor(sub.Types) && period.Since.Before(since.Time) {
			since.Time = period.Since
		}
	}
	err := q.AddSubscriber(ctx, eventsdb.AddSubscriberParams{Name: sub.Name, GroupName: r.Group, Types: sub.Types, Patterns: sub.Patterns, Since: since})
	if err != nil {
		return err
	}
	err = q.PassDeadLetters(ctx, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: []string{"%"}, Before: since})
	if err != nil {
		return err
	}
	return r.servePeriods(ctx, q, s, sub)
}
