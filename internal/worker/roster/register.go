package roster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/checkpoint"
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

	warned   []string  // the subscribers that a warning has been logged for
	asked    sync.Once // runs askAboutRenames
	advancer checkpoint.Advancer
	pageSize pagesize.Limit
	deadline *time.Timer // the timeout of the current step
}

// Register records the program's subscribers in the database. It also queues two kinds of earlier
// events for them: those that have waited for them, and those that had no subscriber. It returns
// the registration under which the worker must write its outcomes.
//
// conn must hold the ownership lock of the group with the given number. If Register fails, the
// worker must not read events.
func (r *Registrar) Register(ctx context.Context, conn *pgx.Conn, number int16) (registration int64, err error) {
	q := eventsdb.New(pgsession.OwnerStatements(conn))
	r.advancer.Horizon.Sequence = r.Sequence
	t := &takeover{Registrar: r, queued: make(map[string]int64), unpublishedOnly: r.Since.IsZero()}
	t.rewind()

	err = r.repeat(ctx, func(ctx context.Context) (bool, error) { return false, r.checkCheckpoints(ctx, q) })
	if err != nil {
		return 0, err
	}
	err = r.repeat(ctx, func(step context.Context) (bool, error) { return r.reconcile(step, conn, q, number, t) })
	if err != nil {
		return 0, fmt.Errorf("register the subscribers: %w", err)
	}
	t.report()
	r.BeginNow = false // If a failover loses the subscribers, they must not skip events again.

	err = r.convertDeliveries(ctx, q)
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("deliveries_not_converted: events that failed in part under schema 10 can go to all subscribers again")
	}
	err = r.repeat(ctx, func(ctx context.Context) (bool, error) { return r.forgetStaleReceipts(ctx, q) })
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(err).Msg("take_over_failed") // The next owner tries again.
	}
	return t.roster.registration(r.Group), r.claim(ctx, conn, q, r.mustClaim(t.roster))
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
		q := eventsdb.New(db.FreshPlans(tx)) // events.outbox_owed can grow from empty to huge meanwhile.
		if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
			return err
		}
		return do(q)
	})
}

// reconcile performs one step of updating the roster, and reports whether more steps are needed. It
// does not take the roster lock if the roster already matches the program.
func (r *Registrar) reconcile(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, number int16, t *takeover) (more bool, err error) {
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
	r.asked.Do(func() { r.askAboutRenames(s) })
	c := r.compare(s)
	registered := s.registration(r.Group) != 0 || len(r.Subscribers) == 0
	if registered && c.isEmpty() && r.plan(s).isEmpty() {
		t.roster = s
		return false, r.warnAboutLeftovers(ctx, q, s)
	}

	if !t.prepared {
		t.prepared = true
		return true, r.prepareCheckpoints(ctx, q, c)
	}
	return true, withRosterLock(ctx, conn, func(q *eventsdb.Queries) error {
		s, err := r.readAndCheck(ctx, q, number)
		if err != nil {
			return err
		}
		t.Editor = Editor{Queries: q, PageSize: r.beginPage}
		return t.step(ctx, s)
	})
}

// ErrGroupGone means that the worker holds the locks of a number that its group no longer has.
var ErrGroupGone = errors.New("has just been renamed or forgotten")

// readAndCheck reads the roster. It returns an error if the program conflicts with the roster, or
// if the group no longer has the given number.
func (r *Registrar) readAndCheck(ctx context.Context, q *eventsdb.Queries, number int16) (snapshot, error) {
	s, err := readSnapshot(ctx, q, r.Group)
	if err != nil {
		return s, err
	}
	if s.group(r.Group).Number != number {
		return s, fmt.Errorf("group %s %w", r.Group, ErrGroupGone)
	}
	return s, r.conflict(s)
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
