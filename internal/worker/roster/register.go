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

// Registrar registers one worker's program, each time that the worker takes over.
type Registrar struct {
	Program
	// Pool and OnPublished are for events that the registration marks as published.
	Pool        pgsession.Beginner
	OnPublished func(ctx context.Context, tx pgx.Tx, ids []int64) error
	Sequence    string // the qualified name of the sequence of events.outbox.id
	Log         zerolog.Logger

	warned   []string           // subscribers that the log has named
	earlier  map[periodKey]bool // the periods that began before this worker started
	advancer checkpoint.Advancer
	size     pagesize.Limit // of the pages of a registration
	deadline *time.Timer    // of the current step
}

// progress is how far one registration has come. It is not stored: after a failure, an old release
// may have changed more.
type progress struct {
	searches  map[periodKey]*periods.Search
	owed      map[string]int64     // skipped events, by subscriber
	inherited *failures            // in the columns of events
	retyped   map[string]*failures // owed rows, by subscriber
	beginsNow bool                 // a new subscriber gets nothing that is published already
	prepared  bool                 // see [Registrar.prepareCheckpoints]
	roster    stored               // after the last step
}

// Register writes down the subscribers. It gives them the events that were skipped while a standby
// waited for them, and those that had no subscriber. conn holds the owner's lock of the group with
// that number. After an error the worker must not read.
func (r *Registrar) Register(ctx context.Context, conn *pgx.Conn, number int16) error {
	q := eventsdb.New(pgsession.OfOwner(conn))
	r.advancer.Horizon.Sequence = r.Sequence
	progress := &progress{
		searches:  make(map[periodKey]*periods.Search),
		owed:      make(map[string]int64),
		inherited: allFailures(),
		retyped:   make(map[string]*failures),
		beginsNow: r.Since.IsZero(),
	}
	err := r.repeat(ctx, func(ctx context.Context) (bool, error) { return false, r.checkCheckpoints(ctx, q) })
	if err != nil {
		return err
	}
	err = r.repeat(ctx, func(step context.Context) (bool, error) { return r.save(step, conn, q, number, progress) })
	if err != nil {
		return fmt.Errorf("write down the subscribers: %w", err)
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
		r.Log.Warn().Err(err).Msg("take_over_failed") // the next owner tries again
	}
	return r.claim(ctx, conn, q, r.mustClaim(progress.roster))
}

func (r *Registrar) checkCheckpoints(ctx context.Context, q *eventsdb.Queries) error {
	forgotten, err := checkpoint.Check(ctx, q, r.Sequence, r.Names(), r.beginPage)
	if forgotten && err == nil {
		r.Log.Warn().Msg("checkpoints_forgotten: old ids have been given again, as after a restore; each group reads the table once")
	}
	return err
}

// prepareCheckpoints comes before a change of the roster, outside of its lock. The checkpoint of a
// new subscriber needs the horizon. And a change of types begins a period, which lists the unmarked
// ids of the checkpoint in one statement, so those must be few.
func (r *Registrar) prepareCheckpoints(ctx context.Context, q *eventsdb.Queries, c changes) error {
	if len(c.retyped) > 0 {
		r.deadline.Stop() // each statement of a round has its own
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

// underLock runs a transaction that holds the roster's lock.
func underLock(ctx context.Context, conn *pgx.Conn, do func(*eventsdb.Queries) error) error {
	return pgsession.Within(ctx, conn, pgsession.Registering, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		err := q.HoldRoster(ctx, pgnames.RosterLock)
		if err != nil {
			return err
		}
		return do(q)
	})
}

// save takes the roster one step towards the program. A replica of a known program locks nothing.
func (r *Registrar) save(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, number int16, progress *progress) (more bool, err error) {
	if !pgsession.IsPooled(conn) { // else the transaction with the ownership has these locks
		if err := q.HoldSubscribers(ctx, eventsdb.HoldSubscribersParams{LockKey: pgnames.SubscriberLock, Names: r.Names()}); err != nil {
			return false, err
		}
	}
	if r.Since.IsZero() { // kept for later: a failover can lose the registration
		now, err := q.RosterTime(ctx)
		if err != nil {
			return false, err
		}
		r.Since = now.Time
	}
	s, err := r.readFitting(ctx, q, number)
	if err != nil {
		return false, err
	}
	r.noteEarlierPeriods(s)
	c := r.compare(s)
	if c.none() && len(r.behind(s)) == 0 {
		progress.roster = s
		return false, r.warn(ctx, q, s)
	}
	if !progress.prepared {
		progress.prepared = true
		return true, r.prepareCheckpoints(ctx, q, c)
	}
	return true, underLock(ctx, conn, func(q *eventsdb.Queries) error {
		s, err := r.readFitting(ctx, q, number)
		if err != nil {
			return err
		}
		return r.apply(ctx, q, s, progress)
	})
}

// readFitting reads the roster, if the program fits into it.
func (r *Registrar) readFitting(ctx context.Context, q *eventsdb.Queries, number int16) (stored, error) {
	s, err := read(ctx, q, r.Group)
	if err != nil {
		return s, err
	}
	if s.group(r.Group).Number != number {
		return s, fmt.Errorf("group %s has just been renamed or forgotten", r.Group)
	}
	return s, r.conflict(s)
}

// apply changes one slice of events, or the roster once no event is left to change.
func (r *Registrar) apply(ctx context.Context, q *eventsdb.Queries, s stored, progress *progress) error {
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
			return r.followTypes(ctx, q, sub, position)
		}
	}
	owed, err := r.oweSkipped(ctx, q, s, progress)
	if owed || err != nil {
		return err
	}
	for _, sub := range slices.Concat(c.retyped, r.behind(s)) {
		err := r.servePeriods(ctx, q, s, sub)
		if err != nil {
			return err
		}
	}
	for _, row := range c.save {
		err := q.SaveSubscriber(ctx, row)
		if err != nil {
			return err
		}
	}
	if s.hasOwnPoller() && slices.Contains(c.missing, groups.OwnPoller) {
		r.Log.Warn().Msg("own_poller_retired: this worker has no group, so it sets published_at; your own poller must be stopped")
	}
	if err := q.SetMissing(ctx, c.missing); err != nil || !c.stamps {
		return err
	}
	return q.SetGroupStamps(ctx, eventsdb.SetGroupStampsParams{Name: r.Group, Stamps: r.Hooked})
}

// assignFailures gives the next page of failures in the columns of events to the heirs.
func (r *Registrar) assignFailures(ctx context.Context, q *eventsdb.Queries, heirs []Subscriber, position *failures) error {
	ids, err := position.nextRows(ctx, q, r.beginPage())
	if err != nil || len(ids) == 0 {
		return err
	}
	w := wanted(heirs)
	return q.AssignFailures(ctx, eventsdb.AssignFailuresParams{Ids: ids, Wanting: w.Wanting, WantedTypes: w.WantedTypes})
}

// followTypes adapts the next page of a subscriber's owed rows to its new types.
func (r *Registrar) followTypes(ctx context.Context, q *eventsdb.Queries, sub Subscriber, position *failures) error {
	ids, err := position.nextOwed(ctx, q, sub.Name, r.beginPage())
	if err != nil || len(ids) == 0 {
		return err
	}
	return q.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: sub.Name, Ids: ids, Patterns: sub.Patterns, Reason: Unwanted})
}

// warn names subscribers that this program has left behind, each once.
func (r *Registrar) warn(ctx context.Context, q *eventsdb.Queries, s stored) error {
	for _, o := range s.subscribers {
		var text string
		switch {
		case o.Name == groups.OwnPoller && s.hasOwnPoller() && r.Hooked:
			text = "own_poller_publishes: the audit and OnPublished see only the events that are still unpublished when `outbox subscriber forget own-poller` retires your poller"
		case o.GroupName == r.Group && o.Missing:
			text = "subscriber_missing: this program does not have it, and its events wait; if it is gone for good, run `outbox subscriber forget`"
		case o.GroupName == "" && r.Group != "" && slices.Contains(r.Names(), groups.Stored(r.Group, o.Name)):
			stopped, err := q.SubscriberFree(ctx, eventsdb.SubscriberFreeParams{LockKey: pgnames.SubscriberLock, Name: o.Name})
			if err != nil {
				return err
			}
			if !stopped { // another program has a subscriber of the same name
				continue
			}
			text = "unnamed_group_remains: events stay unpublished while it does not run; if that was this program, see \"Naming a running program\" in docs/groups.md"
		}
		if text != "" && !slices.Contains(r.warned, o.Name) {
			r.warned = append(r.warned, o.Name)
			r.Log.Warn().Str("subscriber", o.Name).Msg(text)
		}
	}
	return nil
}

// forgetStaleReceipts deletes a page of the receipts of events that are gone.
func (r *Registrar) forgetStaleReceipts(ctx context.Context, q *eventsdb.Queries) (more bool, err error) {
	size := r.beginPage()
	deleted, err := q.ForgetStaleReceipts(ctx, size)
	if err != nil {
		return false, fmt.Errorf("delete the receipts of events that are gone: %w", err)
	}
	return deleted == size, nil
}
