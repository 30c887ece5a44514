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
	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
)

// Registrar registers one worker's program, each time that the worker takes over.
type Registrar struct {
	Program
	// Pool and OnPublished are for events that the registration marks as published.
	Pool        pgsession.Beginner
	OnPublished func(ctx context.Context, tx pgx.Tx, ids []int64) error
	Log         zerolog.Logger

	warned []string // subscribers that the log has named
}

// stepTimeout bounds one transaction of a registration.
const stepTimeout = 30 * time.Second

// Register writes down the subscribers, and gives them the events that had none. conn holds the
// owner's lock of the group with that number. After an error the worker must not read.
func (r *Registrar) Register(ctx context.Context, conn *pgx.Conn, number int16) error {
	q := eventsdb.New(pgsession.OfOwner(conn))
	if err := repeat(ctx, func(ctx context.Context) (bool, error) { return r.save(ctx, conn, q, number) }); err != nil {
		return fmt.Errorf("write down the subscribers: %w", err)
	}
	if err := r.convertDeliveries(ctx, q); err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("deliveries_not_converted: events that failed in part under schema 10 can go to all subscribers again")
	}
	if err := r.takeOver(ctx, q); err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("take_over_failed") // the next owner tries again
	}
	return nil
}

// repeat runs a step for as long as it has more to do.
func repeat(ctx context.Context, step func(context.Context) (more bool, err error)) error {
	for {
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		more, err := step(limited)
		cancel()
		if !more || err != nil {
			return err
		}
	}
}

// save takes the roster one step towards the program. A replica of a known program locks nothing.
func (r *Registrar) save(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, number int16) (more bool, err error) {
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
	if r.compare(s).none() {
		return false, r.warn(ctx, q, s)
	}
	return true, pgsession.Within(ctx, conn, pgsession.Registering, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
			return err
		}
		s, err := r.readFitting(ctx, q, number)
		if err != nil {
			return err
		}
		return r.apply(ctx, q, r.compare(s))
	})
}

// readFitting reads the roster, if the program fits into it.
func (r *Registrar) readFitting(ctx context.Context, q *eventsdb.Queries, number int16) (stored, error) {
	s, err := read(ctx, q)
	if err != nil {
		return s, err
	}
	if s.group(r.Group).Number != number {
		return s, fmt.Errorf("group %s has just been renamed or forgotten", r.Group)
	}
	return s, r.conflict(s)
}

// apply changes one slice of events, or the roster once no event is left to change.
func (r *Registrar) apply(ctx context.Context, q *eventsdb.Queries, c changes) error {
	if heirs := wanted(c.heirs); len(c.heirs) > 0 {
		n, err := q.AssignFailures(ctx, eventsdb.AssignFailuresParams{Wanting: heirs.Wanting, WantedTypes: heirs.WantedTypes})
		if n > 0 || err != nil {
			return err
		}
	}
	for _, s := range c.retyped {
		n, err := q.ReviveUnwanted(ctx, eventsdb.ReviveUnwantedParams{Subscriber: s.Name, Patterns: s.Patterns, Reason: Unwanted})
		if n > 0 || err != nil {
			return err
		}
	}
	for _, s := range c.save {
		if err := q.SaveSubscriber(ctx, s); err != nil {
			return err
		}
	}
	if err := q.SetMissing(ctx, c.missing); err != nil || !c.stamps {
		return err
	}
	return q.SetGroupStamps(ctx, eventsdb.SetGroupStampsParams{Name: r.Group, Stamps: r.Hooked})
}

// warn names subscribers that this program has left behind, each once.
func (r *Registrar) warn(ctx context.Context, q *eventsdb.Queries, s stored) error {
	for _, o := range s.subscribers {
		var text string
		switch {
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

// takeOver deletes stale receipts, and claims all events that had no subscriber.
func (r *Registrar) takeOver(ctx context.Context, q *eventsdb.Queries) error {
	limited, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := q.ForgetStaleReceipts(limited); err != nil {
		return fmt.Errorf("delete the receipts of events that are gone: %w", err)
	}
	return repeat(ctx, func(ctx context.Context) (bool, error) { return r.claim(ctx, q) })
}

// claim gives some events that had no subscriber to those that want them now.
func (r *Registrar) claim(ctx context.Context, q *eventsdb.Queries) (more bool, err error) {
	n, err := q.ClaimOwed(ctx, wanted(r.Subscribers))
	if err != nil {
		return false, fmt.Errorf("claim events without a subscriber: %w", err)
	}
	if n > 0 {
		r.Log.Info().Int64("events", n).Msg("events_claimed")
	}
	return n > 0, nil
}
