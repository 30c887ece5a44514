package roster

import (
	"context"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// takeover is the state of one call of Register. It is deliberately not persisted: after a failure,
// a worker of the old version may have changed more events, so the next attempt must start over.
type takeover struct {
	*Registrar
	Editor        // of tx
	tx     pgx.Tx // the current transaction

	state, next state // as last read, and as planned from that

	// scans are the unfinished scans for the records in scannedFor.
	scans      []scans.Scan
	scannedFor map[string]record
	// unpublishedOnly is true if new subscribers receive no event that is already published.
	unpublishedOnly bool
	// prepared is true once prepareCheckpoints has been called.
	prepared bool

	queued  map[string]int64 // the number of waiting events that were queued, by subscriber
	reports []func()         // log what is done, once all of it is committed
}

// step runs the next transaction of the takeover. If subscriptions change, the first one ends the
// registration, so that the old version can no longer write. The last one begins a new one.
func (t *takeover) step(ctx context.Context, w work) error {
	switch registration := t.state.registration(); {
	case registration != 0 && w.resubscribes():
		return t.Queries.EndRegistration(ctx, []int64{registration})
	case w.converts:
		return t.Convert(ctx, t.Subscribers, t.Hooked)
	case w.handsOver():
		return t.handOver(ctx, w)
	case w.isEmpty() && registration == 0:
		return t.Queries.BeginRegistration(ctx, eventsdb.BeginRegistrationParams{Names: t.Names(), Registration: rand.Int64() | 1})
	case slices.ContainsFunc(w.changes, change.adds):
		inherits, err := t.inheritsRowFailures(ctx)
		if err != nil {
			return err
		}
		if inherits {
			return t.Convert(ctx, t.Subscribers, t.Hooked)
		}
		return t.addSubscribers(ctx, w)
	}

	// Adding and dropping types can take many transactions, because an interruption does no harm.
	// The scans start over if a standby or another replica has changed the records meanwhile.
	if !reflect.DeepEqual(t.state.records, t.scannedFor) {
		rest, err := t.withoutEmptyScans(ctx, w)
		if err != nil {
			return err
		}
		t.scans = slices.Concat(t.queueScans(rest), retypeScans(rest))
		t.scannedFor = t.state.records
	}
	if len(t.scans) == 0 {
		return t.save(ctx, w)
	}
	more, err := t.scans[0](ctx, t.Queries, t.PageSize)
	if !more {
		t.scans = t.scans[1:]
	}
	return err
}

// forEach calls do for all changes in shared round trips: see [pipelined]. do must use the editor
// that it is given, and not t's own.
func (t *takeover) forEach(ctx context.Context, list changes, do func(Editor, change) error) error {
	return pipelined(ctx, t.tx, list, func(q *eventsdb.Queries, c change) error {
		return do(Editor{Queries: q, PageSize: t.PageSize}, c)
	})
}

// withoutEmptyScans returns w without the changes whose scans would find nothing. The scans
// themselves share no round trips, because each locks its own rows in order.
func (t *takeover) withoutEmptyScans(ctx context.Context, w work) (work, error) {
	needed := make(map[string]bool)
	err := t.forEach(ctx, w.changes.where(change.affectsEvents), func(e Editor, c change) (err error) {
		needed[c.after.name], err = e.mayNeedScans(ctx, c)
		return err
	})
	w.changes = w.changes.where(func(c change) bool { return needed[c.after.name] })
	return w, err
}

// handOver applies work with renames or moves in a single transaction. Otherwise the old version
// could return to find only a part of its events.
func (t *takeover) handOver(ctx context.Context, w work) (err error) {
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
	if err := t.addSubscribers(ctx, w); err != nil {
		return err
	}
	s, err := readState(ctx, t.Queries, t.Group)
	if err != nil {
		return err
	}
	rest := w
	rest.changes = s.changesTo(t.next)
	if err := t.finish(ctx, t.queueScans(rest)...); err != nil {
		return err
	}
	if err := t.move(ctx, w.changes, w.moves(), false); err != nil {
		return err
	}
	if err := t.finish(ctx, retypeScans(rest)...); err != nil {
		return err
	}
	t.reports = append(t.reports, func() { t.reportHandOver(w) })
	return t.save(ctx, rest)
}

// queueScans returns the scans that turn waiting events into owed rows.
func (t *takeover) queueScans(w work) (list []scans.Scan) {
	for _, c := range w.changes.where(change.catchesUp) {
		list = append(list, queueWaiting(c.before, c.after.types, t.queued)...)
	}
	return list
}

// retypeScans returns the scans that adapt owed rows to their subscribers' new types.
func retypeScans(w work) (list []scans.Scan) {
	for _, c := range w.changes.where(change.retypes) {
		list = append(list, scans.ExpandReplays(c.after.name), scans.Owed(c.after.name, c.after.followTypes))
	}
	return list
}

// save stores the next state, once all events are prepared for it.
func (t *takeover) save(ctx context.Context, w work) error {
	retires := make(map[string]bool)
	err := t.forEach(ctx, w.changes.where(change.empties), func(e Editor, c change) error {
		owed, err := e.hasOwed(ctx, c.after.name)
		retires[c.after.name] = !owed
		return err
	})
	if err != nil {
		return err
	}
	err = t.forEach(ctx, w.changes.where(change.affectsEvents), func(e Editor, c change) error {
		if retires[c.after.name] { // retire is about to delete its receipts and periods
			return nil
		}
		// A handled event of a dropped type must not seem to wait for the type's return.
		if err := e.SettleReceipts(ctx, c.after.name, c.after.types); err != nil {
			return err
		}
		return periods.MarkServed(ctx, e.Queries, c.before.periods, c.after.types)
	})
	if err != nil {
		return err
	}
	// Each call's first statement writes its subscriber, so those rows are locked in order.
	err = t.forEach(ctx, w.changes, func(e Editor, c change) error {
		if retires[c.after.name] {
			return e.retire(ctx, c.after.name)
		}
		if err := t.saveChange(ctx, e, c); err != nil {
			return err
		}
		return e.saveLineage(ctx, c.after)
	})
	if err != nil {
		return err
	}
	if names := w.changes.where(change.beginsBackfill).names(); len(names) > 0 {
		err := t.Queries.EndNeedlessWalks(ctx, eventsdb.EndNeedlessWalksParams{Names: names, PageSize: t.PageSize})
		if err != nil {
			return err
		}
	}
	if !w.groupChanged { // saves rewriting the group's row with the same value
		return nil
	}
	return t.Queries.SaveGroup(ctx, eventsdb.SaveGroupParams{Name: t.Group, Stamps: t.Hooked, Versions: t.next.versions})
}

func (t *takeover) saveChange(ctx context.Context, e Editor, c change) error {
	if c.needsSaving() {
		if err := e.saveTypes(ctx, c.after, c.before.needsBackfill); err != nil {
			return err
		}
	}
	if !c.removes() {
		return nil
	}
	return e.Queries.SetMissing(ctx, []string{c.after.name})
}

func (t *takeover) reportHandOver(w work) {
	for _, r := range w.renames {
		t.Log.Info().Str("subscriber", r.to).Str("from", r.from).Msg("subscriber_renamed")
	}
	for _, m := range w.moves() {
		t.Log.Info().Str("subscriber", m.taker).Str("from", m.giver).Strs("types", m.types.Include).Msg("types_moved")
	}
}

// report logs the result of a takeover that has been committed.
func (t *takeover) report() {
	for _, report := range t.reports {
		report()
	}
	for _, name := range slices.Sorted(maps.Keys(t.queued)) {
		if n := t.queued[name]; n > 0 {
			t.Log.Info().Str("subscriber", name).Int64("events", n).Msg("skipped_events_queued: they have waited for a replica with this subscription")
		}
	}
}
