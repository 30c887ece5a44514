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

// addSubscriber registers a new subscriber as missing, with its starting position.
//
// The subscriber skips the dead letters among the row failures. In the unnamed group, those are
// only the ones that are about to become owed rows of others, and would then look pending.
func (t *takeover) addSubscriber(ctx context.Context, w work, r record) error {
	if slices.ContainsFunc(slices.Concat(t.state.all(), t.state.others), record.isOwnPoller) {
		if err := t.endPollersAttempts(ctx); err != nil {
			return err
		}
	}
	since, standby := t.startOf(r)
	p := eventsdb.AddSubscriberParams{Name: r.name, GroupName: t.Group, Types: r.types, Patterns: periods.Patterns(r.types), Since: since}
	if err := t.Queries.AddSubscriber(ctx, p); err != nil {
		return err
	}
	dead := eventsdb.PassDeadLettersParams{Subscriber: r.name, Patterns: []string{"%"}, Before: since}
	if t.Group == "" {
		_, dead.Patterns = flattenPatterns(w.failureRecipients)
	}
	if err := PassDeadLetters(ctx, t.Queries, dead, t.PageSize); err != nil {
		return err
	}
	if err := t.beginCheckpoint(ctx, r.name, standby); err != nil {
		return err
	}
	// A move must tell the events that have waited from those that are merely unread.
	if t.Group != "" && !w.moves().involve(r.name) {
		if err := t.markPeriodsServed(ctx, r, r.types); err != nil {
			return err
		}
	}
	if err := t.skipHandled(ctx, r.name); err != nil {
		return err
	}
	return t.reviewBacklog(ctx, r, w.moves())
}

// startOf returns the time at which the events that a new subscriber gets were still unpublished.
// In a named group that is [Program.Since], or else the start of a standby's earlier period.
func (t *takeover) startOf(r record) (since pgtype.Timestamptz, standby *periods.Period) {
	if t.Group == "" {
		return infinity, nil
	}
	since = pgtype.Timestamptz{Time: t.Since, Valid: true}
	for _, period := range r.periods {
		if period.HasEventsFor(r.types) && period.Since.Before(since.Time) {
			since.Time = period.Since
			standby = &period
		}
	}
	return since, standby
}

// skipHandled marks the events that a new subscriber has handled before a rollback removed it. See
// [Editor.retire].
func (e Editor) skipHandled(ctx context.Context, name string) error {
	access, err := e.Queries.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return err
	}
	retirements, err := e.Queries.Retirements(ctx, name)
	if err != nil || len(retirements) == 0 {
		return err
	}
	ids, _, err := e.unreadEvents(ctx, name, periods.NewSet([]string{"*"}, nil), math.MaxInt)
	if err != nil {
		return err
	}
	handled, err := e.handledByRetired(ctx, name, ids)
	if err != nil {
		return err
	}
	return e.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: slices.Collect(maps.Keys(handled))})
}

// backlog describes the events that are older than a new subscriber, and that it gets.
type backlog struct {
	subscriber string
	events     int
	more       bool     // events is a lower bound
	keptBy     []string // the groups that have kept the oldest event unpublished
}

// reviewBacklog counts a new subscriber's old events or, with [Program.BeginNow], skips them.
func (t *takeover) reviewBacklog(ctx context.Context, r record, moved moves) error {
	maxPages := 1
	if t.BeginNow {
		maxPages = math.MaxInt
	}
	ids, more, err := t.unreadEvents(ctx, r.name, moved.unmoved(r.name, periods.NewSet(r.types, nil)), maxPages)
	for _, period := range r.periods {
		ids = slices.DeleteFunc(ids, func(id int64) bool { return id >= period.FirstID })
	}
	if err != nil || len(ids) == 0 {
		return err
	}
	if t.BeginNow {
		return t.Queries.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: r.name, Ids: ids})
	}
	newcomers := slices.DeleteFunc(t.Names(), t.state.has)
	keptBy, err := t.Queries.GroupsKeeping(ctx, eventsdb.GroupsKeepingParams{ID: slices.Min(ids), ExceptFor: newcomers})
	t.backlogs = append(t.backlogs, backlog{r.name, len(ids), more, keptBy})
	return err
}

// endPollersAttempts applies to a table that the service's own poller processed before Outbox
// adopted it. The events that this poller has given up on become dead letters.
func (e Editor) endPollersAttempts(ctx context.Context) error {
	p := eventsdb.EndPollersAttemptsParams{AfterID: math.MinInt64, PageSize: e.PageSize}
	for {
		page, err := e.Queries.EndPollersAttempts(ctx, p)
		if err != nil || page.Scanned < p.PageSize {
			return err
		}
		p.AfterID = page.LastID
	}
}

// beginCheckpoint records the ids that a new subscriber of a named group has to read: the events
// that were unpublished when the standby's period began, or else now. published_at has no index, so
// any other start time gets no checkpoint, and needs a backfill.
func (t *takeover) beginCheckpoint(ctx context.Context, name string, standby *periods.Period) error {
	if t.Group == "" || !t.unpublishedOnly && standby == nil {
		return nil
	}
	err := checkpoint.Begin(ctx, t.Queries, &t.advancer.Horizon, name, t.PageSize)
	if err != nil {
		return err
	}
	if standby != nil {
		return t.Queries.BeginWithPeriod(ctx, eventsdb.BeginWithPeriodParams{Subscriber: name, Number: standby.Number})
	}
	return t.Queries.BeginNow(ctx, name)
}

// PassDeadLetters makes a new subscriber skip the dead letters among the row failures.
func PassDeadLetters(ctx context.Context, q *eventsdb.Queries, p eventsdb.PassDeadLettersParams, pageSize int64) (err error) {
	position := pageCursor{at: infinity, id: math.MinInt64} // Dead letters sort last.
	for len(p.Patterns) > 0 && !position.done && err == nil {
		p.Ids, err = position.nextRows(ctx, q, pageSize)
		if err == nil && len(p.Ids) > 0 {
			err = q.PassDeadLetters(ctx, p)
		}
	}
	return err
}
