package roster

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// addSubscribers registers the new subscribers as missing, with their starting positions.
func (t *takeover) addSubscribers(ctx context.Context, w work) error {
	added := w.changes.where(change.adds)
	if len(added) > 0 && slices.ContainsFunc(t.state.registered(), record.isOwnPoller) {
		if err := t.finish(ctx, scans.EndPollersAttempts()); err != nil {
			return err
		}
	}
	err := t.forEach(ctx, added, func(e Editor, c change) error { return t.addSubscriber(ctx, e, c.after) })
	if err != nil {
		return err
	}
	if err := t.beginCheckpoints(ctx, added); err != nil {
		return err
	}
	return t.forEach(ctx, added, func(e Editor, c change) error {
		if err := e.skipHandled(ctx, c.after.name); err != nil {
			return err
		}
		// A move must tell the events that have waited from those that are merely unread.
		if err := t.reviewBacklog(ctx, e, w, c.after); err != nil || w.moves().involve(c.after.name) {
			return err
		}
		return periods.MarkServed(ctx, e.Queries, c.after.periods, c.after.types)
	})
}

func (t *takeover) addSubscriber(ctx context.Context, e Editor, r record) error {
	since, _ := t.startOf(r)
	p := eventsdb.AddSubscriberParams{Name: r.name, GroupName: t.Group, Types: r.types, Patterns: periods.Patterns(r.types), Since: since}
	if err := e.Queries.AddSubscriber(ctx, p); err != nil {
		return err
	}
	return e.finish(ctx, scans.PassDeadLetters(eventsdb.PassDeadLettersParams{Subscriber: r.name, Before: since}))
}

// startOf returns the time at which the events that a new subscriber gets were still unpublished.
// That is [Program.Since], or else the start of a standby's earlier period.
func (t *takeover) startOf(r record) (since pgtype.Timestamptz, standby *periods.Period) {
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
	retirements, err := e.retirements(ctx, name)
	if err != nil || len(retirements) == 0 {
		return err
	}
	return e.finish(ctx, scans.Unread(name, periods.NewSet([]string{"*"}, nil), func(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
		handled, err := e.handledByRetired(ctx, name, ids)
		if err != nil {
			return err
		}
		return q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: slices.Collect(maps.Keys(handled))})
	}))
}

// reviewBacklog skips the old events that a new subscriber must not get, and logs how many remain.
func (t *takeover) reviewBacklog(ctx context.Context, e Editor, w work, r record) error {
	var ids []int64 // the old events of the last page
	types := w.moves().unmoved(r.name, periods.NewSet(r.types, nil))
	scan := scans.Unread(r.name, types, func(ctx context.Context, q *eventsdb.Queries, page []int64) error {
		ids = page
		for _, period := range r.periods {
			ids = slices.DeleteFunc(ids, func(id int64) bool { return id >= period.FirstID })
		}
		if !t.BeginNow || len(ids) == 0 {
			return nil
		}
		return q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: r.name, Ids: ids})
	})
	newcomers := w.changes.where(change.adds).names()
	tails := t.mendTails(r.name, types, newcomers)
	if t.BeginNow {
		return e.finish(ctx, scan, tails)
	}
	if err := e.finish(ctx, tails); err != nil {
		return err
	}
	more, err := scan(ctx, e.Queries, e.PageSize)
	if err != nil || len(ids) == 0 {
		return err
	}
	keptBy, err := e.Queries.GroupsKeeping(ctx, eventsdb.GroupsKeepingParams{ID: slices.Min(ids), ExceptFor: newcomers})
	t.reports = append(t.reports, func() {
		t.Log.Info().Str("subscriber", r.name).Int("events", len(ids)).Bool("at_least", more).Strs("kept_by", keptBy).
			Msg("subscriber_begins_with_backlog: these events are older than the subscriber")
	})
	return err
}

// mendTails keeps a new subscriber from getting an event without the later ones of its aggregate.
// A subscriber that is the first, or that may replace the service's own poller, gets every
// unpublished event instead.
func (t *takeover) mendTails(name string, types periods.Set, newcomers []string) scans.Scan {
	p := eventsdb.BrokenTailsParams{Subscriber: name, Newcomers: newcomers}
	p.Included = periods.Patterns(types.Include)
	p.Excluded = periods.Patterns(types.Exclude)
	return func(ctx context.Context, q *eventsdb.Queries, pageSize int64) (bool, error) {
		if others := t.state.registered(); len(others) == 0 || slices.ContainsFunc(others, record.isOwnPoller) {
			return false, nil
		}
		p.PageSize = pageSize
		page, err := q.BrokenTails(ctx, p)
		p.AfterID = page.LastID
		p.UpTo = page.UpTo
		if err != nil || len(page.Skipped)+len(page.Owed) == 0 {
			return page.Scanned == pageSize, err
		}
		handled, err := Editor{Queries: q}.handledByRetired(ctx, name, page.Owed)
		if err != nil {
			return false, err
		}
		owed := slices.DeleteFunc(page.Owed, func(id int64) bool { return handled[id] })
		if _, err := q.OweSkipped(ctx, eventsdb.OweSkippedParams{Subscriber: name, Ids: owed}); err != nil {
			return false, err
		}
		return page.Scanned == pageSize, q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: name, Ids: append(page.Skipped, owed...)})
	}
}

// beginCheckpoints records the ids that new subscribers have to read: the events
// that were unpublished when the standby's period began, or else now. published_at has no index, so
// any other start time gets no checkpoint, and needs a backfill.
func (t *takeover) beginCheckpoints(ctx context.Context, added changes) error {
	added = added.where(func(c change) bool {
		_, standby := t.startOf(c.after)
		return t.unpublishedOnly || standby != nil
	})
	err := checkpoint.Begin(ctx, t.Queries, &t.advancer.Horizon, added.names(), t.PageSize)
	if err != nil {
		return err
	}
	return t.forEach(ctx, added, func(e Editor, c change) error {
		if _, standby := t.startOf(c.after); standby != nil {
			return e.Queries.BeginWithPeriod(ctx, eventsdb.BeginWithPeriodParams{Subscriber: c.after.name, Number: standby.Number})
		}
		return e.Queries.BeginNow(ctx, c.after.name)
	})
}

// claim assigns unclaimed events to the subscribers that now want them. An unclaimed event became a
// dead letter because its type had no subscriber.
//
// There can be millions of unclaimed events, so claim normally scans them only after a change of
// types. Otherwise it samples the newest ones, and scans only if a subscriber wants one of those. A
// worker may have dead-lettered them before it learned of an earlier change of types.
func (r *Registrar) claim(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, s state) error {
	names, patterns := flattenPatterns(r.Subscribers)
	needed := slices.ContainsFunc(r.Names(), func(name string) bool { return s.find(name).needsClaim })
	scan := scans.Owed("", func(ctx context.Context, q *eventsdb.Queries, ids []int64) error {
		ids, err := q.OfTypes(ctx, eventsdb.OfTypesParams{Ids: ids, Patterns: patterns})
		if err != nil || len(ids) == 0 {
			return err
		}
		return r.claimPage(ctx, conn, eventsdb.ClaimOwedParams{Ids: ids, Wanting: names, WantedTypes: patterns})
	})
	return r.repeat(ctx, func(ctx context.Context, pageSize int64) (more bool, err error) {
		if !needed {
			needed, err = q.NewestAreWanted(ctx, patterns)
			return needed, err
		}
		more, err = scan(ctx, q, pageSize)
		if more || err != nil {
			return more, err
		}
		if err := r.keepWithdrawn(ctx, conn, q); err != nil {
			return false, err
		}
		return false, q.EndClaims(ctx, r.Names())
	})
}

// claimPage claims one page of events. It holds the roster lock, so that two replicas cannot lock
// the same rows in different orders. Every replica goes through all pages, so none starts
// delivering while events are still being claimed.
func (r *Registrar) claimPage(ctx context.Context, conn *pgx.Conn, page eventsdb.ClaimOwedParams) error {
	var claimed int64
	err := withRosterLock(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
		if err := q.LockEvents(ctx, page.Ids); err != nil {
			return err
		}
		claimed, err = q.ClaimOwed(ctx, page)
		return err
	})
	if err == nil && claimed > 0 {
		r.Log.Info().Int64("events", claimed).Msg("events_claimed")
	}
	return err
}
