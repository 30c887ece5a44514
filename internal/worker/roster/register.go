package roster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/internal/worker/periods"
)

// Registrar updates the roster to match one worker's program, each time the worker takes ownership.
// A change can affect many events, so it proceeds in small steps with their own timeouts.
type Registrar struct {
	Program
	// Pool and OnPublished are used if the registration itself marks events as published.
	Pool        pgsession.Beginner
	OnPublished func(ctx context.Context, tx pgx.Tx, ids []int64) error
	Sequence    string // the qualified name of the sequence of events.outbox.id
	Log         zerolog.Logger

	warned   []string           // the subscribers that a warning has been logged for
	earlier  map[periodKey]bool // the periods that began before this worker started
	advancer checkpoint.Advancer
	pageSize pagesize.Limit
	deadline *time.Timer // the timeout of the current step
}

// progress is the state of one registration. It is deliberately not persisted: after a failure, a
// worker of an old release may have changed more events, so the next attempt must start over.
type progress struct {
	// searches holds the position of the scan for skipped events in each period.
	searches map[periodKey]*periods.Search
	// owed counts the skipped events that have been queued, by subscriber.
	owed map[string]int64
	// inherited is the position of assignFailures.
	inherited *failureCursor
	// retyped holds the position of applyNewTypes, by subscriber.
	retyped map[string]*failureCursor
	// beginsNow is true if new subscribers receive no event that is already published.
	beginsNow bool
	// prepared is true once prepareCheckpoints has been called.
	prepared bool
	// roster is the roster after the last step.
	roster snapshot
}

// Register records the program's subscribers in the database. It also queues two kinds of earlier
// events for them: those that were skipped while a standby waited, and those that had no
// subscriber.
//
// conn must hold the ownership lock of the group with the given number. If Register fails, the
// worker must not read events.
func (r *Registrar) Register(ctx context.Context, conn *pgx.Conn, number int16) error {
	q := eventsdb.New(pgsession.OwnerStatements(conn))
	r.advancer.Horizon.Sequence = r.Sequence
	progress := &progress{
		searches:  make(map[periodKey]*periods.Search),
		owed:      make(map[string]int64),
		inherited: allFailures(),
		retyped:   make(map[string]*failureCursor),
		beginsNow: r.Since.IsZero(),
	}

	err := r.repeat(ctx, func(ctx context.Context) (bool, error) { return false, r.checkCheckpoints(ctx, q) })
	if err != nil {
		return err
	}
	err = r.repeat(ctx, func(step context.Context) (bool, error) { return r.reconcile(step, conn, q, number, progress) })
	if err != nil {
		return fmt.Errorf("register the subscribers: %w", err)
	}
	for _, sub := range r.Subscribers {
		if n := progress.owed[sub.Name]; n > 0 {
			r.Log.Info().Str("subscriber", sub.Name).Int64("events", n).Msg("skipped_events_queued: they came while a replica with this subscription stood by")
		}
	}

	err = r.convertDeliveries(ctx, q)
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("deliveries_not_converted: events that failed in part under schema 10 can go to all subscribers again")
	}
	err = r.repeat(ctx, func(ctx context.Context) (bool, error) { return r.forgetStaleReceipts(ctx, q) })
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("take_over_failed") // The next owner tries again.
	}
	return r.claim(ctx, conn, q, r.mustClaim(progress.roster))
}

func (r *Registrar) checkCheckpoints(ctx context.Context, q *eventsdb.Queries) error {
	forgotten, err := checkpoint.Check(ctx, q, r.Sequence, r.Names(), r.beginPage)
	if forgotten && err == nil {
		r.Log.Warn().Msg("checkpoints_forgotten: old ids have been reused, as after a restore; each group reads the table once")
	}
	return err
}

// prepareCheckpoints does the work on checkpoints (the ids that each subscriber still has to read)
// that a roster change needs, before the roster lock is taken.
//
// If a subscriber's types change, a single statement copies the unhandled ids of its checkpoint to
// events.outbox_period, so the checkpoint is shrunk first. A new subscriber's checkpoint needs the
// horizon, the id up to which no more events can be committed.
func (r *Registrar) prepareCheckpoints(ctx context.Context, q *eventsdb.Queries, c changes) error {
	if len(c.retyped) > 0 {
		r.deadline.Stop() // Each statement of a round has its own timeout.
		defer r.deadline.Reset(stepTimeout)
		_, err := r.advancer.Round(ctx, q, (&Program{Subscribers: c.retyped}).Names())
		return err
	}
	if len(c.added) > 0 && r.Group != "" {
		_, err := r.advancer.Horizon.Await(ctx, q, publishersTimeout)
		return err
	}
	return nil
}

// withRosterLock runs do in a transaction that holds the roster lock.
func withRosterLock(ctx context.Context, conn *pgx.Conn, do func(*eventsdb.Queries) error) error {
	return pgsession.Within(ctx, conn, pgsession.Registering, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
			return err
		}
		return do(q)
	})
}

// reconcile performs one step of updating the roster, and reports whether more steps are needed. It
// does not take the roster lock if the roster already matches the program.
func (r *Registrar) reconcile(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, number int16, progress *progress) (more bool, err error) {
	// A pooled worker already holds these locks, in the transaction that holds its ownership.
	if !pgsession.IsPooled(conn) {
		if err := q.HoldSubscribers(ctx, eventsdb.HoldSubscribersParams{LockKey: pgnames.SubscriberLock, Names: r.Names()}); err != nil {
			return false, err
		}
	}
	// Remember the time of the first registration. If a failover loses that registration, the next
	// one must use the same start time.
	if r.Since.IsZero() {
		now, err := q.RosterTime(ctx)
		if err != nil {
			return false, err
		}
		r.Since = now.Time
	}

	s, err := r.readAndCheck(ctx, q, number)
	if err != nil {
		return false, err
	}
	r.rememberEarlierPeriods(s)
	c := r.compare(s)
	if c.isEmpty() && len(r.withSkippedEvents(s)) == 0 {
		progress.roster = s
		return false, r.warnAboutLeftovers(ctx, q, s)
	}

	if !progress.prepared {
		progress.prepared = true
		return true, r.prepareCheckpoints(ctx, q, c)
	}
	return true, withRosterLock(ctx, conn, func(q *eventsdb.Queries) error {
		s, err := r.readAndCheck(ctx, q, number)
		if err != nil {
			return err
		}
		return r.apply(ctx, q, s, progress)
	})
}

// readAndCheck reads the roster. It returns an error if the program conflicts with the roster, or
// if the group no longer has the given number.
func (r *Registrar) readAndCheck(ctx context.Context, q *eventsdb.Queries, number int16) (snapshot, error) {
	s, err := readSnapshot(ctx, q, r.Group)
	if err != nil {
		return s, err
	}
	if s.group(r.Group).Number != number {
		return s, fmt.Errorf("group %s has just been renamed or forgotten", r.Group)
	}
	return s, r.conflict(s)
}

// apply performs the next pending change, under the roster lock. It adds new subscribers first, and
// then updates one page of events per call. Once no events are left, it saves the subscribers.
func (r *Registrar) apply(ctx context.Context, q *eventsdb.Queries, s snapshot, progress *progress) error {
	c := r.compare(s)
	if len(c.added) > 0 {
		return r.addSubscribers(ctx, q, s, c, progress)
	}
	if len(c.heirs) > 0 && !progress.inherited.done {
		return r.assignFailures(ctx, q, c.heirs, progress.inherited)
	}
	for _, sub := range c.retyped {
		if progress.retyped[sub.Name] == nil {
			progress.retyped[sub.Name] = allFailures()
		}
		if position := progress.retyped[sub.Name]; !position.done {
			return r.applyNewTypes(ctx, q, sub, position)
		}
	}
	owed, err := r.oweSkipped(ctx, q, s, progress)
	if owed || err != nil {
		return err
	}

	for _, sub := range slices.Concat(c.retyped, r.withSkippedEvents(s)) {
		if err := r.markPeriodsServed(ctx, q, s, sub); err != nil {
			return err
		}
	}
	for _, row := range c.save {
		if err := q.SaveSubscriber(ctx, row); err != nil {
			return err
		}
	}
	if s.hasOwnPoller() && slices.Contains(c.missing, groups.OwnPoller) {
		r.Log.Warn().Msg("own_poller_retired: this worker has no group, so it sets published_at; your own poller must be stopped")
	}
	if err := q.SetMissing(ctx, c.missing); err != nil {
		return err
	}
	if !c.hookChanged {
		return nil
	}
	return q.SetGroupStamps(ctx, eventsdb.SetGroupStampsParams{Name: r.Group, Stamps: r.Hooked})
}

// assignFailures moves the next page of failures from the columns of events.outbox to
// events.outbox_owed, as rows of heirs, the unnamed group's existing subscribers.
func (r *Registrar) assignFailures(ctx context.Context, q *eventsdb.Queries, heirs []Subscriber, position *failureCursor) error {
	ids, err := position.nextRows(ctx, q, r.beginPage())
	if err != nil || len(ids) == 0 {
		return err
	}
	w := flattenPatterns(heirs)
	return q.AssignFailures(ctx, eventsdb.AssignFailuresParams{Ids: ids, Wanting: w.Wanting, WantedTypes: w.WantedTypes})
}

// applyNewTypes adapts the next page of a subscriber's owed rows to its new types.
func (r *Registrar) applyNewTypes(ctx context.Context, q *eventsdb.Queries, sub Subscriber, position *failureCursor) error {
	ids, err := position.nextOwed(ctx, q, sub.Name, r.beginPage())
	if err != nil || len(ids) == 0 {
		return err
	}
	return q.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: sub.Name, Ids: ids, Patterns: sub.Patterns, Reason: Unwanted})
}

// warnAboutLeftovers logs one warning for each registered subscriber that this program appears to
// have dropped or replaced.
func (r *Registrar) warnAboutLeftovers(ctx context.Context, q *eventsdb.Queries, s snapshot) error {
	for _, other := range s.subscribers {
		var text string
		switch {
		case other.Name == groups.OwnPoller && s.hasOwnPoller() && r.Hooked:
			text = "own_poller_publishes: the audit and OnPublished see only the events that are still unpublished when `outbox subscriber forget own-poller` retires your poller"
		case other.GroupName == r.Group && other.Missing:
			text = "subscriber_missing: this program does not have it, and its events wait; if it was removed permanently, run `outbox subscriber forget`"
		case other.GroupName == "" && r.Group != "" && slices.Contains(r.Names(), groups.Stored(r.Group, other.Name)):
			stopped, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: other.Name})
			if err != nil {
				return err
			}
			if !stopped { // Another running program has a subscriber of the same name.
				continue
			}
			text = "unnamed_group_remains: events stay unpublished while it does not run; if that was this program, see \"Naming a running program\" in docs/groups.md"
		}
		if text != "" && !slices.Contains(r.warned, other.Name) {
			r.warned = append(r.warned, other.Name)
			r.Log.Warn().Str("subscriber", other.Name).Msg(text)
		}
	}
	return nil
}

// forgetStaleReceipts deletes one page of receipts whose events no longer exist. A receipt records
// that a transactional handler has processed an event, so a stale one would make the handler skip a
// new event that reuses the id.
func (r *Registrar) forgetStaleReceipts(ctx context.Context, q *eventsdb.Queries) (more bool, err error) {
	size := r.beginPage()
	deleted, err := q.ForgetStaleReceipts(ctx, size)
	if err != nil {
		return false, fmt.Errorf("delete the receipts of events that are gone: %w", err)
	}
	return deleted == size, nil
}
