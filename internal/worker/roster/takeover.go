package roster

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/periods"
)

// takeover is the state of one call of Register. It is deliberately not persisted: after a failure,
// a worker of an old release may have changed more events, so the next attempt must start over.
type takeover struct {
	*Registrar
	Editor // of the current transaction

	state, next state // as last read, and as planned from that

	// searches holds the position of the scan for waiting events in each period.
	searches map[periodKey]*periods.Search
	// rowFailures is the position of assignFailures.
	rowFailures *pageCursor
	// retyped holds the position of applyNewTypes, by subscriber.
	retyped map[string]*pageCursor
	// unpublishedOnly is true if new subscribers receive no event that is already published.
	unpublishedOnly bool
	// prepared is true once prepareCheckpoints has been called.
	prepared bool

	// The remaining fields are the result.
	applied  work             // the renames and crossings that are committed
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
	t.rowFailures = firstPage()
	t.retyped = make(map[string]*pageCursor)
}

// step runs the next transaction of the takeover. If subscriptions change, the first one ends the
// registration, so that the old release can no longer write. The last one begins a new one.
func (t *takeover) step(ctx context.Context, w work) error {
	switch registration := t.state.registration(); {
	case registration != 0 && w.resubscribes():
		return t.Queries.EndRegistration(ctx, registration)
	case w.handsOver():
		return t.handOver(ctx, w)
	case w.isEmpty() && registration == 0:
		return t.Queries.BeginRegistration(ctx, eventsdb.BeginRegistrationParams{Names: t.Names(), Registration: rand.Int64() | 1})
	}

	// Adding and dropping types can take many transactions, because an interruption does no harm.
	more, err := t.queuePage(ctx, w)
	if more || err != nil {
		return err
	}
	more, err = t.adaptPage(ctx, w.changes)
	if more || err != nil {
		return err
	}
	return t.save(ctx, w)
}

// handOver applies work with renames or moves in a single transaction. Otherwise the old release
// could return to find only a part of its events.
func (t *takeover) handOver(ctx context.Context, w work) (err error) {
	t.rewind()
	for _, r := range w.renames {
		if t.state.has(r.from) {
			err = t.Rename(ctx, t.Group, r.from, r.to)
		} else { // Only a standby has had the former name.
			err = t.Merge(ctx, t.Group, r.to, t.Group, r.from)
		}
		if err != nil {
			return err
		}
	}
	planned := w.changes // In these, new subscribers have read nothing yet.
	for more := true; more; {
		t.state, err = readState(ctx, t.Queries, t.Group)
		if err != nil {
			return err
		}
		w.changes = t.state.changesTo(t.next) // what the earlier statements have left
		more, err = t.queuePage(ctx, w)
		if err != nil {
			return err
		}
	}
	err = t.move(ctx, planned, w.moves(), false)
	for more := true; more && err == nil; {
		more, err = t.adaptPage(ctx, w.changes)
	}
	if err != nil {
		return err
	}
	t.applied.renames = append(t.applied.renames, w.renames...)
	t.applied.crossings = append(t.applied.crossings, w.crossings...)
	return t.save(ctx, w)
}

// queuePage adds the new subscribers, or else turns one page of row failures or waiting events into
// owed rows. It reports whether there was any such work.
func (t *takeover) queuePage(ctx context.Context, w work) (more bool, err error) {
	added := w.changes.where(change.adds)
	for _, r := range added {
		if err := t.addSubscriber(ctx, w, r); err != nil {
			return false, err
		}
	}
	if len(added) > 0 {
		return true, nil
	}
	if len(w.failureRecipients) > 0 && !t.rowFailures.done {
		return true, t.assignFailures(ctx, w.failureRecipients, t.rowFailures)
	}
	for _, r := range w.changes.where(change.catchesUp) {
		for _, period := range t.state.find(r.name).periods {
			key := periodKey{period.Subscriber, period.Number, period.Since.UnixMicro()}
			if t.searches[key] == nil {
				t.searches[key] = periods.NewSearch()
			}
			if period.HasEventsFor(r.types) && !t.searches[key].Done {
				n, err := t.queueWaiting(ctx, t.searches[key], period, r.types)
				t.queued[r.name] += n
				return true, err
			}
		}
	}
	return false, nil
}

// adaptPage adapts one page of owed rows to their subscriber's new types. It reports whether there
// was a page left.
func (t *takeover) adaptPage(ctx context.Context, all changes) (more bool, err error) {
	for _, r := range all.where(change.retypes) {
		position := t.retyped[r.name]
		if position == nil {
			t.retyped[r.name] = firstPage()
			return true, t.expandReplays(ctx, r.name)
		}
		if !position.done {
			return true, t.applyNewTypes(ctx, r, position)
		}
	}
	return false, nil
}

// save stores the next state, once all events are prepared for it.
func (t *takeover) save(ctx context.Context, w work) error {
	for _, c := range w.changes {
		if err := t.saveChange(ctx, c); err != nil {
			return err
		}
		if err := t.saveLineage(ctx, t.next, c.after); err != nil {
			return err
		}
	}
	t.rewind()
	if !w.hookChanged {
		return nil
	}
	return t.Queries.SetGroupStamps(ctx, eventsdb.SetGroupStampsParams{Name: t.Group, Stamps: t.Hooked})
}

func (t *takeover) saveChange(ctx context.Context, c change) error {
	if c.empties() {
		owed, err := firstPage().nextOwed(ctx, t.Queries, c.after.name, 1)
		if err != nil {
			return err
		}
		if len(owed) == 0 {
			return t.retire(ctx, c.after.name)
		}
	}
	if c.retypes() || c.catchesUp() {
		// A handled event of a dropped type must not seem to wait for the type's return.
		if err := t.settleReceipts(ctx, c.after.name, c.after.types); err != nil {
			return err
		}
		if err := t.markPeriodsServed(ctx, c.before, c.after.types); err != nil {
			return err
		}
	}
	if c.needsSaving() {
		if err := t.saveTypes(ctx, c.after, c.before.needsBackfill); err != nil {
			return err
		}
	}
	if !c.removes() {
		return nil
	}
	if c.before.isOwnPoller() {
		t.Log.Warn().Msg("own_poller_retired: this worker has no group, so it sets published_at; your own poller must be stopped")
	}
	return t.Queries.SetMissing(ctx, []string{c.after.name})
}

// report logs the result of a takeover that has been committed.
func (t *takeover) report() {
	for _, r := range t.applied.renames {
		t.Log.Info().Str("subscriber", r.to).Str("from", r.from).Msg("subscriber_renamed")
	}
	for _, m := range t.applied.moves() {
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
