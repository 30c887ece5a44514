package roster

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/periods"
)

// takeover is the state of one registration. It is deliberately not persisted: after a failure, a
// worker of an old release may have changed more events, so the next attempt must start over.
type takeover struct {
	*Registrar
	Editor // of the current transaction

	// searches holds the position of the scan for waiting events in each period.
	searches map[periodKey]*periods.Search
	// inherited is the position of assignFailures.
	inherited *failureCursor
	// retyped holds the position of applyNewTypes, by subscriber.
	retyped map[string]*failureCursor
	// unpublishedOnly is true if new subscribers receive no event that is already published.
	unpublishedOnly bool
	// prepared is true once prepareCheckpoints has been called.
	prepared bool

	// The remaining fields are the result.
	roster   snapshot
	applied  release
	queued   map[string]int64 // the number of waiting events that were queued, by subscriber
	backlogs []backlog
}

// periodKey identifies a period. It includes the start time, because numbers are reused after a
// subscriber's periods have been deleted.
type periodKey struct {
	subscriber string
	number     int32
	since      int64 // Unix time in microseconds
}

// rewind makes all scans start over.
func (t *takeover) rewind() {
	t.searches = make(map[periodKey]*periods.Search)
	t.inherited = allFailures()
	t.retyped = make(map[string]*failureCursor)
}

// step runs the next transaction of the takeover. The first one ends the group's registration, so
// that the progress of the old release no longer changes. The last one begins a new registration.
func (t *takeover) step(ctx context.Context, s snapshot) error {
	c := t.compare(s)
	rel := t.plan(s)
	registration := s.registration(t.Group)
	switch {
	case registration != 0 && (c.resubscribes || !rel.isEmpty()):
		return t.Queries.EndRegistration(ctx, registration)
	case !rel.isEmpty():
		return t.handOver(ctx, rel)
	case c.isEmpty() && registration == 0:
		return t.Queries.BeginRegistration(ctx, eventsdb.BeginRegistrationParams{Names: t.Names(), Registration: rand.Int64() | 1})
	}

	// Adding and dropping types can take many transactions, because an interruption does no harm.
	more, err := t.queuePage(ctx, s, rel)
	if more || err != nil {
		return err
	}
	more, err = t.adaptPage(ctx, c)
	if more || err != nil {
		return err
	}
	return t.save(ctx, s, rel)
}

// handOver applies a release with renames or moves in a single transaction. Otherwise the old
// release could return to find only a part of its events.
func (t *takeover) handOver(ctx context.Context, rel release) error {
	t.rewind()
	for _, r := range rel.renames {
		if err := t.Rename(ctx, t.Group, r.from, r.to); err != nil {
			return err
		}
	}
	s, err := readSnapshot(ctx, t.Queries, t.Group)
	if err != nil {
		return err
	}
	parties := t.parties(s, rel)

	for more := true; more; {
		more, err = t.queuePage(ctx, s, rel)
		if err != nil {
			return err
		}
		s, err = readSnapshot(ctx, t.Queries, t.Group)
		if err != nil {
			return err
		}
	}
	if err := t.move(ctx, parties, rel.moves); err != nil {
		return err
	}
	for more := true; more; {
		more, err = t.adaptPage(ctx, t.compare(s))
		if err != nil {
			return err
		}
	}
	for _, p := range parties {
		if _, stays := t.subscriber(p.name); stays {
			continue
		}
		if err := t.removeGiver(ctx, s, rel, p); err != nil {
			return err
		}
	}

	t.applied.renames = append(t.applied.renames, rel.renames...)
	t.applied.moves = append(t.applied.moves, rel.moves...)
	return t.save(ctx, s, rel)
}

// parties returns the givers and takers of a release. New subscribers must not be in s yet.
func (p *Program) parties(s snapshot, rel release) (parties []party) {
	var names []string
	for _, m := range rel.moves {
		names = periods.Union(names, []string{m.giver, m.taker})
	}
	for _, name := range names {
		row, _ := s.subscriber(name)
		next, stays := p.subscriber(name)
		if !stays {
			next.Types = rel.unmoved(name, periods.NewSet(row.Types, nil)).Include
		}
		parties = append(parties, party{name: name, before: periods.Types(row.Patterns), after: next.Types})
	}
	return parties
}

// removeGiver takes the moved types from a subscriber that the program lacks. The subscriber stays
// registered only if events can still wait for it.
func (t *takeover) removeGiver(ctx context.Context, s snapshot, rel release, giver party) error {
	owed, err := allFailures().nextOwed(ctx, t.Queries, giver.name, 1)
	if err != nil {
		return err
	}
	if len(owed)+len(giver.after) == 0 && !s.waitsFor(giver.name, []string{"*"}) {
		return t.retire(ctx, giver.name)
	}
	return t.retype(ctx, s, rel, giver.name, giver.after)
}

// queuePage adds the new subscribers, or else turns one page of failed or waiting events into owed
// rows. It reports whether there was any such work.
func (t *takeover) queuePage(ctx context.Context, s snapshot, rel release) (more bool, err error) {
	c := t.compare(s)
	if len(c.added) > 0 {
		return true, t.addSubscribers(ctx, s, c, rel)
	}
	if len(c.heirs) > 0 && !t.inherited.done {
		return true, t.assignFailures(ctx, c.heirs, t.inherited)
	}
	for _, sub := range c.behind {
		for _, period := range s.periods[sub.Name] {
			key := periodKey{period.Subscriber, period.Number, period.Since.UnixMicro()}
			if t.searches[key] == nil {
				t.searches[key] = periods.NewSearch()
			}
			if period.HasEventsFor(sub.Types) && !t.searches[key].Done {
				n, err := t.oweSkipped(ctx, t.searches[key], period, sub.Types)
				t.queued[sub.Name] += n
				return true, err
			}
		}
	}
	return false, nil
}

// adaptPage adapts one page of owed rows to their subscriber's new types. It reports whether there
// was a page left.
func (t *takeover) adaptPage(ctx context.Context, c changes) (more bool, err error) {
	for _, sub := range c.retyped {
		position := t.retyped[sub.Name]
		if position == nil {
			t.retyped[sub.Name] = allFailures()
			return true, t.expandReplays(ctx, sub.Name)
		}
		if !position.done {
			return true, t.applyNewTypes(ctx, sub, position)
		}
	}
	return false, nil
}

// save stores the program's subscriptions, once all events are prepared for them.
func (t *takeover) save(ctx context.Context, s snapshot, rel release) error {
	c := t.compare(s)
	for _, sub := range slices.Concat(c.retyped, c.behind) {
		// A handled event of a dropped type must not seem to wait for the type's return.
		if err := t.settleReceipts(ctx, sub.Name, sub.Patterns); err != nil {
			return err
		}
		if err := t.markPeriodsServed(ctx, s, sub.Name, sub.Types); err != nil {
			return err
		}
	}
	for _, row := range c.save {
		if err := t.Queries.SaveSubscriber(ctx, row); err != nil {
			return err
		}
		if err := t.await(ctx, row.Name, row.Types, rel.waiting(s, row.Name, row.Types)); err != nil {
			return err
		}
	}
	for _, sub := range t.Subscribers {
		row, _ := s.subscriber(sub.Name)
		if err := t.Queries.SaveLineage(ctx, t.lineage(rel, row, sub)); err != nil {
			return err
		}
	}

	if s.hasOwnPoller() && slices.Contains(c.missing, groups.OwnPoller) {
		t.Log.Warn().Msg("own_poller_retired: this worker has no group, so it sets published_at; your own poller must be stopped")
	}
	if err := t.Queries.SetMissing(ctx, c.missing); err != nil {
		return err
	}
	t.rewind()
	if !c.hookChanged {
		return nil
	}
	return t.Queries.SetGroupStamps(ctx, eventsdb.SetGroupStampsParams{Name: t.Group, Stamps: t.Hooked})
}

// report logs the result of a takeover that has been committed.
func (t *takeover) report() {
	for _, r := range t.applied.renames {
		t.Log.Info().Str("subscriber", r.to).Str("from", r.from).Msg("subscriber_renamed")
	}
	for _, m := range t.applied.moves {
		t.Log.Info().Str("subscriber", m.taker).Str("from", m.giver).Strs("types", m.types.Include).Msg("types_moved")
	}
	for _, b := range t.backlogs {
		t.Log.Info().Str("subscriber", b.subscriber).Int("events", b.events).Bool("at_least", b.more).Strs("kept_by", b.keptBy).
			Msg("subscriber_begins_with_backlog: these events are older than the subscriber")
	}
	for _, name := range slices.Sorted(maps.Keys(t.queued)) {
		if n := t.queued[name]; n > 0 {
			t.Log.Info().Str("subscriber", name).Int64("events", n).Msg("skipped_events_queued: they have waited for a replica with this subscription")
		}
	}
}
