package roster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	statementTimeout  = 30 * time.Second
	publishersTimeout = time.Second // how long a worker waits for open publishing transactions
	pageRows          = 5000        // how many rows one statement of a takeover reads
)

// Registrar updates the roster to match one worker's program, each time the worker takes ownership.
// A change can affect many events, so it proceeds in pages.
type Registrar struct {
	Program
	Sequence string // the qualified name of the sequence of events.outbox.id
	Log      zerolog.Logger

	warned   []string // the keys of the warnings that have been logged
	advancer checkpoint.Advancer
	pageSize pagesize.Limit
	complete *int64 // the digest of the last roster in which StandBy had nothing to record
}

// Check returns an error if the program conflicts with the registered groups or subscribers, or
// if the role could not apply its moves and renames.
func (p *Program) Check(ctx context.Context, q *eventsdb.Queries) error {
	s, err := readState(ctx, q, p.Group)
	if err != nil {
		return err
	}
	_, w, err := p.plan(s)
	if err != nil || !w.handsOver() {
		return err
	}
	allowed, err := q.MayMove(ctx)
	if err == nil && !allowed {
		return errors.New("this deploy moves a type or renames a subscriber, and the role lacks privileges for that: " + words.GrantsAdvice)
	}
	return err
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

	if err := r.checkCheckpoints(ctx, q); err != nil {
		return 0, err
	}
	err = r.repeat(ctx, func(ctx context.Context, pageSize int64) (bool, error) {
		t.PageSize = pageSize
		return t.reconcile(ctx, conn, q, number)
	})
	if err != nil {
		return 0, fmt.Errorf("register the subscribers: %w", err)
	}
	t.report()
	r.BeginNow = false // If a failover loses the subscribers, they must not skip events again.

	// A receipt whose event is gone would make a handler skip a new event that reuses the id.
	err = r.repeat(ctx, func(ctx context.Context, pageSize int64) (bool, error) {
		deleted, err := q.ForgetStaleReceipts(ctx, pageSize)
		return deleted == pageSize, err
	})
	if err != nil && ctx.Err() == nil {
		r.Log.Warn().Err(fmt.Errorf("delete the receipts of events that are gone: %w", err)).Msg("take_over_failed") // The next owner tries again.
	}
	if err := r.claim(ctx, conn, q, t.state); err != nil {
		return 0, fmt.Errorf("claim events without a subscriber: %w", err)
	}
	return t.state.registration(), nil
}

// repeat calls step until it fails or reports that there is no more to do. A timeout closes the
// session, and makes the next takeover use smaller pages.
func (r *Registrar) repeat(ctx context.Context, step func(ctx context.Context, pageSize int64) (more bool, err error)) error {
	ctx, cancel := timeout.PerWait(ctx, statementTimeout)
	defer cancel()
	for {
		timeout.Progress(ctx)
		more, err := step(ctx, int64(r.pageSize.Next(pageRows)))
		r.pageSize.Record(err)
		if !more || err != nil {
			return err
		}
	}
}

func (r *Registrar) checkCheckpoints(ctx context.Context, q *eventsdb.Queries) error {
	return r.repeat(ctx, func(ctx context.Context, pageSize int64) (bool, error) {
		forgotten, err := checkpoint.Check(ctx, q, r.Sequence, r.Names(), pageSize)
		if forgotten && err == nil {
			r.Log.Warn().Msg("checkpoints_forgotten: old ids have been reused, as after a restore; each group reads the table once")
		}
		return false, err
	})
}

// prepareCheckpoints does the work on checkpoints (the ids that each subscriber still has to read)
// that a roster change needs, before the roster lock is taken.
//
// If a subscriber's types change, a single statement copies the unhandled ids of its checkpoint to
// events.outbox_period, so the checkpoint is shrunk first. A new subscriber's checkpoint needs the
// horizon, the id up to which no more events can be committed.
func (r *Registrar) prepareCheckpoints(ctx context.Context, q *eventsdb.Queries, all changes) error {
	if retyped := all.where(change.retypes).names(); len(retyped) > 0 {
		_, err := r.advancer.Round(ctx, q, retyped)
		return err
	}
	if slices.ContainsFunc(all, change.adds) {
		_, err := r.advancer.Horizon.Await(ctx, q, publishersTimeout)
		return err
	}
	return nil
}

// withRosterLock runs do in a transaction that holds the roster lock.
func withRosterLock(ctx context.Context, on pgsession.Beginner, do func(pgx.Tx, *eventsdb.Queries) error) error {
	return pgsession.Within(ctx, on, pgsession.Registering, func(tx pgx.Tx) error {
		// events.outbox_owed can grow from empty to huge meanwhile.
		q := eventsdb.New(pgsession.FreshPlans(tx))
		if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
			return err
		}
		return do(tx, q)
	})
}

// reconcile performs one step of updating the roster, and reports whether more steps are needed. It
// does not take the roster lock if the roster already matches the program.
func (t *takeover) reconcile(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, number int16) (more bool, err error) {
	// A pooled worker already holds these locks, in the transaction that holds its ownership.
	if !pgsession.IsPooled(conn) {
		if err := q.HoldSubscribers(ctx, eventsdb.HoldSubscribersParams{LockKey: pgnames.SubscriberLock, Names: t.Names()}); err != nil {
			return false, err
		}
	}
	// Remember the time of the first registration. If a failover loses that registration, the next
	// one must use the same start time.
	if t.Since.IsZero() {
		now, err := q.RosterTime(ctx)
		if err != nil {
			return false, err
		}
		t.Since = now.Time
	}

	w, err := t.readAndPlan(ctx, q, number)
	switch {
	case err != nil:
		return false, err
	case w.isEmpty() && (t.state.registration() != 0 || len(t.Subscribers) == 0):
		t.warnAboutLeftovers(t.state)
		return false, nil
	case !t.prepared:
		t.prepared = true
		return true, t.prepareCheckpoints(ctx, q, w.changes)
	}
	return true, withRosterLock(ctx, conn, func(tx pgx.Tx, q *eventsdb.Queries) error {
		w, err := t.readAndPlan(ctx, q, number)
		if err != nil {
			return err
		}
		t.tx = tx
		t.Queries = q
		return t.step(ctx, w)
	})
}

// ErrGroupGone means that the worker holds the locks of a number that its group no longer has.
var ErrGroupGone = errors.New("has just been renamed or forgotten")

// readAndPlan sets t.state and t.next, and returns the work between them.
func (t *takeover) readAndPlan(ctx context.Context, q *eventsdb.Queries, number int16) (w work, err error) {
	t.state, err = readState(ctx, q, t.Group)
	if err != nil {
		return w, err
	}
	if t.state.numbers[t.Group] != number {
		return w, fmt.Errorf("group %s %w", t.Group, ErrGroupGone)
	}
	t.next, w, err = t.plan(t.state)
	t.askAboutGroup(t.next, w)
	return w, err
}
