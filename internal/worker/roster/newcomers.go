package roster

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// addSubscribers registers the program's new subscribers and their starting positions.
func (t *takeover) addSubscribers(ctx context.Context, s snapshot, c changes, rel release) error {
	if s.hasOwnPoller() {
		if err := t.endPollersAttempts(ctx, t.Queries); err != nil {
			return err
		}
	}
	for _, sub := range c.added {
		var err error
		if t.Group == "" {
			err = t.addToUnnamedGroup(ctx, t.Queries, sub, c.heirs)
		} else {
			err = t.addToNamedGroup(ctx, s, sub, rel)
		}
		if err != nil {
			return err
		}
		if err := t.skipHandled(ctx, sub); err != nil {
			return err
		}
		if err := t.reviewBacklog(ctx, s, sub, rel); err != nil {
			return err
		}
	}
	return nil
}

// skipHandled marks the events that a new subscriber has handled before a rollback removed it. See
// [Editor.retire].
func (e Editor) skipHandled(ctx context.Context, sub Subscriber) error {
	access, err := e.Queries.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return err
	}
	retirements, err := e.Queries.Retirements(ctx, sub.Name)
	if err != nil || len(retirements) == 0 {
		return err
	}
	ids, _, err := e.unreadEvents(ctx, sub.Name, periods.NewSet([]string{"*"}, nil), math.MaxInt)
	if err != nil {
		return err
	}
	handled, err := e.handledByRetired(ctx, sub.Name, ids)
	if err != nil {
		return err
	}
	return e.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: sub.Name, Ids: slices.Collect(maps.Keys(handled))})
}

// backlog describes the events that are older than a new subscriber, and that it gets.
type backlog struct {
	subscriber string
	events     int
	more       bool     // events is a lower bound
	keptBy     []string // the groups that have kept the oldest event unpublished
}

// reviewBacklog counts a new subscriber's old events or, with [Program.BeginNow], skips them.
func (t *takeover) reviewBacklog(ctx context.Context, s snapshot, sub Subscriber, rel release) error {
	maxPages := 1
	if t.BeginNow {
		maxPages = math.MaxInt
	}
	ids, more, err := t.unreadEvents(ctx, sub.Name, rel.unmoved(sub.Name, periods.NewSet(sub.Types, nil)), maxPages)
	for _, period := range s.periods[sub.Name] {
		ids = slices.DeleteFunc(ids, func(id int64) bool { return id >= period.FirstID })
	}
	if err != nil || len(ids) == 0 {
		return err
	}
	if t.BeginNow {
		return t.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: sub.Name, Ids: ids})
	}
	newcomers := slices.DeleteFunc(t.Names(), s.has)
	keptBy, err := t.Queries.GroupsKeeping(ctx, eventsdb.GroupsKeepingParams{ID: slices.Min(ids), ExceptFor: newcomers})
	t.backlogs = append(t.backlogs, backlog{sub.Name, len(ids), more, keptBy})
	return err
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
func (t *takeover) addToNamedGroup(ctx context.Context, s snapshot, sub Subscriber, rel release) error {
	since := pgtype.Timestamptz{Time: t.Since, Valid: true}
	var standby *periods.Period
	for _, period := range s.periods[sub.Name] {
		if period.HasEventsFor(sub.Types) && period.Since.Before(since.Time) {
			since.Time = period.Since
			standby = &period
		}
	}

	err := t.Queries.AddSubscriber(ctx, eventsdb.AddSubscriberParams{
		Name:      sub.Name,
		GroupName: t.Group,
		Types:     sub.Types,
		Patterns:  sub.Patterns,
		Since:     since,
	})
	if err != nil {
		return err
	}
	err = PassDeadLetters(ctx, t.Queries, eventsdb.PassDeadLettersParams{Subscriber: sub.Name, Patterns: []string{"%"}, Before: since}, t.beginPage)
	if err != nil {
		return err
	}
	if t.unpublishedOnly || standby != nil {
		err = t.beginCheckpoint(ctx, t.Queries, sub, standby)
		if err != nil {
			return err
		}
	}
	if len(rel.movesOf(sub.Name)) > 0 {
		return nil // A move must tell the events that have waited from those that are merely unread.
	}
	return t.markPeriodsServed(ctx, s, sub.Name, sub.Types)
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
