package settle

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Target configures where and how the [Store] and the [Stamper] write.
type Target struct {
	Pool pgsession.Pool
	// Group is the name of the subscribers' group. It is empty for the unnamed group.
	Group string
	// Subscribers holds the subscribers' names as stored in the database, by subscriber index.
	Subscribers []string
	// Durable makes the commit of successes wait for fsync. Failures always wait for it.
	Durable bool
	// OnPublished is an optional hook that runs in the transaction that sets published_at.
	OnPublished func(ctx context.Context, tx pgx.Tx, ids []int64) error
	// Observe receives the statistics of each write.
	Observe func(Written)
}

// Written holds the statistics of one write. If Err is set, the whole write will be repeated.
type Written struct {
	Published, Retried, Dead int
	Took                     time.Duration
	Err                      error
}

func (t *Target) queries() *eventsdb.Queries { return eventsdb.New(pgsession.Statements(t.Pool)) }

// transactionKind returns the kind of transaction in which to mark events. A transaction with an
// application's hook gets a longer idle timeout.
func (t *Target) transactionKind(ctx context.Context) pgsession.Kind {
	if t.OnPublished == nil || pgsession.HasOwnCallbacks(ctx) {
		return pgsession.Marking
	}
	return pgsession.MarkingWithHook
}

// runHook calls OnPublished, if it is set and there are ids. It wraps an error in a [hookError].
func (t *Target) runHook(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if t.OnPublished == nil || len(ids) == 0 {
		return nil
	}
	if err := t.OnPublished(ctx, tx, ids); err != nil {
		return &hookError{err}
	}
	return nil
}

// resetPoolIfReadOnly closes the pool's connections if err shows that their server has become a
// standby, as after a failover.
func (t *Target) resetPoolIfReadOnly(err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		t.Pool.Reset()
	}
}

// Store writes batches of outcomes through the connection pool. It is not safe for concurrent use.
type Store struct {
	Target
	stamper         *Stamper
	wantedElsewhere wantedElsewhere
	misses          misses
	sawLocks        bool // whether the previous batch contained locked events
}

// NewStore returns a store that writes to t, and notifies s whenever it has set bits.
func NewStore(t Target, s *Stamper) *Store { return &Store{Target: t, stamper: s} }

// settleTimeout limits one write. It is generous, because a slow fsync is no reason to repeat the
// write.
const settleTimeout = 30 * time.Second

// errLocked reports that another transaction has locked some events of a batch. The outcomes of the
// other events were written.
var errLocked = pgsession.ErrEventLocked

// Settle writes a batch of outcomes, which must be in id order. If another transaction has locked
// some of the events, Settle writes the other outcomes and returns their settlements together with
// errLocked. So a lock delays only the outcome of the locked event.
func (st *Store) Settle(ctx context.Context, batch []queue.Outcome) (done []queue.Settlement, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if !st.sawLocks {
		done, err = st.write(ctx, batch)
		if errtext.SQLState(err) != errtext.LockNotAvailable {
			return done, err
		}
	}

	// This write or the previous one hit a lock. Find the locked events, and leave them out.
	locked, err := st.lockedEvents(ctx, batch)
	if err != nil {
		return nil, fmt.Errorf("look for locked events: %w", err)
	}
	st.sawLocks = len(locked) > 0
	unlocked := slices.DeleteFunc(slices.Clone(batch), func(o queue.Outcome) bool {
		_, isLocked := slices.BinarySearch(locked, o.Row.ID)
		return isLocked
	})
	if len(unlocked) > 0 {
		done, err = st.write(ctx, unlocked)
		if err != nil {
			return nil, err
		}
	}

	if st.sawLocks {
		which := fmt.Sprintf("event %d", locked[0])
		if others := len(locked) - 1; others > 0 {
			which += fmt.Sprintf(" and %d more", others)
		}
		return done, fmt.Errorf("%s: %w", which, errLocked)
	}
	return done, nil
}

// write commits a batch and reports it to the observer and the stamper. After an error it is safe
// to write the whole batch again.
func (st *Store) write(ctx context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
	began := time.Now()
	w, err := st.commit(ctx, batch, false)
	escape := pgsession.Untranslatable(err)
	if escape || errtext.SQLState(err) == cachedPlanChanged {
		w, err = st.commit(ctx, batch, escape)
	}
	if errtext.SQLState(err) == errtext.Fenced {
		return fenced(batch), nil
	}
	if err != nil {
		st.resetPoolIfReadOnly(err)
		err = fmt.Errorf("settle %d events (at most %s): %w", len(batch), settleTimeout, err)
	}

	retried, dead := w.countFailures()
	var done []queue.Settlement
	if err == nil {
		done = w.Settlements(began)
		st.exemptAwaited(ctx, done)
		dead -= w.countUnreported(done)
	}
	st.Observe(Written{Retried: retried, Dead: dead, Took: time.Since(began), Err: err})
	if err != nil {
		return nil, err
	}
	st.misses.record(w.rules.Lost)
	st.stamper.enqueue(w.Settle.MarkBlocks...)
	return done, nil
}

var errUnrecognised = errors.New("an event has just been deleted, replaced or settled")

// commit writes the outcomes of the events that still exist. It returns the planned writes, even on
// error. If escape is true, error texts are escaped, because the database's encoding cannot
// represent one of their characters.
func (st *Store) commit(ctx context.Context, batch []queue.Outcome, escape bool) (w *Writes, err error) {
	rules := Rules{Subscribers: st.Subscribers}
	var stale map[*queue.Row]Loss
	// plan also sets the result w, so that commit returns the last plan that was tried.
	plan := func(lost map[*queue.Row]Loss) *Writes {
		rules.Lost = lost
		if len(stale) > 0 {
			rules.Lost = maps.Clone(stale)
			maps.Copy(rules.Lost, lost)
		}
		w = PlanWrites(batch, rules)
		w.Settle.Subscriber = st.Subscribers[0]
		w.Settle.Registration = registrationOf(batch)
		if escape {
			pgsession.Escape(w.Settle.Errors)
		}
		// Failures always wait for fsync. They are rare, and a counted attempt must not be lost.
		retried, dead := w.countFailures()
		w.Settle.Durable = st.Durable || retried+dead > 0
		return w
	}

	rules.wantedElsewhere, err = st.wantedElsewhere.lookup(ctx, st.queries(), st.Subscribers, batch)
	if err == nil {
		stale, err = findStaleRetries(ctx, st.queries(), batch)
	}
	if err != nil {
		return plan(nil), err
	}
	err = st.commitBits(ctx, batch, plan)
	return w, err
}

// planner plans the writes for a batch, and omits the events in lost.
type planner func(lost map[*queue.Row]Loss) *Writes

// commitBits writes a batch to events.outbox_mark and events.outbox_owed, normally in one
// statement. If an event was deleted or replaced since the fetch (see identity.go), or a receipt is
// missing (see receipts.go), commitBits looks up those events and retries without them.
func (st *Store) commitBits(ctx context.Context, batch []queue.Outcome, plan planner) error {
	q := st.queries()
	if err := writeBitsAndOwed(ctx, q, plan(nil), identify(batch, nil)); !errors.Is(err, errUnrecognised) {
		return err
	}

	// Identify the server before the lookup, so that the write fails if a failover follows.
	server, err := q.ServerStarted(ctx)
	if err != nil {
		return err
	}
	lost, err := FindLost(ctx, q, rowsOf(batch))
	if err != nil {
		return err
	}
	if err := st.findMissingReceipts(ctx, q, batch, lost); err != nil {
		return err
	}
	events := identify(batch, lost)
	events.server = server
	return writeBitsAndOwed(ctx, q, plan(lost), events)
}

// writeBitsAndOwed writes to events.outbox_mark and events.outbox_owed. It returns errUnrecognised
// if any row no longer matches its identity in events, or a receipt is missing.
func writeBitsAndOwed(ctx context.Context, q *eventsdb.Queries, w *Writes, events identities) (err error) {
	w.Settle.FirstIds, w.Settle.LastIds = events.ranges()
	w.Settle.Identities = events.fingerprints
	w.Settle.Server = events.server
	w.Owed, err = q.Settle(ctx, w.Settle)
	if len(w.Owed) > 0 && !w.Owed[0].Recognised {
		return errUnrecognised
	}
	return err
}

func rowsOf(batch []queue.Outcome) []*queue.Row {
	rows := make([]*queue.Row, len(batch))
	for i, o := range batch {
		rows[i] = o.Row
	}
	return rows
}
