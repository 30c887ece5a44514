package settle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Target says where and how outcomes and stamps are written.
type Target struct {
	Pool        *pgxpool.Pool
	Group       string
	Subscribers []string                                                // their stored names
	Lone        bool                                                    // outcomes go to the columns of events.outbox
	Durable     bool                                                    // successes wait for the disk
	OnPublished func(ctx context.Context, tx pgx.Tx, ids []int64) error // may be nil
	Observe     func(Written)
}

// Written describes one write. After an Err all of it is written again.
type Written struct {
	Published, Retried, Dead int
	Took                     time.Duration
	Err                      error
}

func (t *Target) queries() *eventsdb.Queries { return eventsdb.New(pgsession.Statements(t.Pool)) }

// marking returns the kind of a transaction that marks events.
func (t *Target) marking(ctx context.Context) pgsession.Kind {
	if t.OnPublished == nil || pgsession.HasOwnCallbacks(ctx) {
		return pgsession.Marking
	}
	return pgsession.MarkingWithHook
}

// hook runs what joins the transaction that marks events as published.
func (t *Target) hook(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if t.OnPublished == nil || len(ids) == 0 {
		return nil
	}
	if err := t.OnPublished(ctx, tx, ids); err != nil {
		return &hookError{err}
	}
	return nil
}

// noteFailover closes the pool's connections if err says that they lead to a standby now.
func (t *Target) noteFailover(err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		t.Pool.Reset()
	}
}

// Store writes outcomes through the pool.
type Store struct {
	Target
	stamper *Stamper
	others  otherTypes
	locked  bool // somebody had locked events when it last wrote

	wholeUntil time.Time // see markPublished
}

// NewStore returns a store that tells a stamper where it has set bits.
func NewStore(t Target, s *Stamper) *Store { return &Store{Target: t, stamper: s} }

// settleTimeout bounds one write. It is long: a disk that flushes slowly is no reason to settle
// twice.
const settleTimeout = 30 * time.Second

// errLocked is returned for outcomes of events that somebody else has locked. The others are
// written.
var errLocked = pgsession.ErrEventLocked

// Settle writes a batch of outcomes, in id order. An open transaction that has changed an event, or
// locked it, keeps the outcome of that event waiting, and no other.
func (st *Store) Settle(ctx context.Context, batch []queue.Outcome) (done []queue.Settlement, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if !st.locked {
		done, err = st.write(ctx, batch)
		if errtext.SQLState(err) != lockNotAvailable {
			return done, err
		}
	}
	p := eventsdb.LockedEventsParams{Lone: st.Lone}
	for _, o := range batch {
		p.Ids = append(p.Ids, o.Row.ID)
		p.Subscribers = append(p.Subscribers, st.Subscribers[o.Row.Subscriber])
	}
	locked, err := st.queries().LockedEvents(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("look for locked events: %w", err)
	}
	st.locked = len(locked) > 0
	slices.Sort(locked)
	free := slices.DeleteFunc(slices.Clone(batch), func(o queue.Outcome) bool {
		_, isLocked := slices.BinarySearch(locked, o.Row.ID)
		return isLocked
	})
	if len(free) > 0 {
		done, err = st.write(ctx, free)
		if err != nil {
			return nil, err
		}
	}
	if st.locked {
		which := fmt.Sprintf("event %d", locked[0])
		if others := len(locked) - 1; others > 0 {
			which += fmt.Sprintf(" and %d more", others)
		}
		return done, fmt.Errorf("%s: %w", which, errLocked)
	}
	return done, nil
}

// write writes a batch. After an error all of it can be written again.
func (st *Store) write(ctx context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
	began := time.Now()
	w, err := st.commit(ctx, batch, false)
	if escape := pgsession.Untranslatable(err); escape || errtext.SQLState(err) == cachedPlanChanged {
		w, err = st.commit(ctx, batch, escape)
	}
	if err != nil {
		st.noteFailover(err)
		err = fmt.Errorf("settle %d events (at most %s): %w", len(batch), settleTimeout, err)
	}
	retried, dead := w.count()
	st.Observe(Written{Published: len(w.Published), Retried: retried, Dead: dead, Took: time.Since(began), Err: err})
	if err != nil {
		return nil, err
	}
	st.stamper.visit(w.Settle.MarkBlocks...)
	return w.Settlements(began), nil
}

var (
	errSuperseded   = errors.New("another program has taken over")
	errUnrecognised = errors.New("an event has just been deleted or replaced")
)

// commit writes the outcomes of those events that the database still has. escape is for a database
// whose encoding lacks a character of an error.
func (st *Store) commit(ctx context.Context, batch []queue.Outcome, escape bool) (w *Writes, err error) {
	how := Rules{Subscribers: st.Subscribers, Columns: st.Lone}
	plan := func(lost map[*queue.Row]Loss) *Writes {
		how.Lost = lost
		w = SortOut(batch, how)
		if escape {
			pgsession.Escape(w.Retries.LastErrors, w.Dead.LastErrors, w.Settle.Errors)
		}
		// Failures are always durable: they are few, and an attempt that counts must not be forgotten.
		retried, dead := w.count()
		w.Settle.Durable = st.Durable || retried+dead > 0
		return w
	}
	how.elsewhere, err = st.others.of(ctx, st.queries(), st.Subscribers, batch)
	if err != nil {
		return plan(nil), err
	}
	if st.Lone {
		err = st.commitColumns(ctx, batch, plan)
		if !errors.Is(err, errSuperseded) {
			return w, err
		}
		how.Columns = false // published_at would take the events from that program's subscribers
	}
	err = st.commitBits(ctx, batch, plan)
	return w, err
}

// planner returns the writes of a batch, without those for lost events.
type planner func(lost map[*queue.Row]Loss) *Writes

// commitBits writes a batch in one statement.
func (st *Store) commitBits(ctx context.Context, batch []queue.Outcome, plan planner) error {
	q := st.queries()
	if err := settleOwed(ctx, q, plan(nil), identify(batch, nil)); !errors.Is(err, errUnrecognised) {
		return err
	}
	server, err := q.ServerStarted(ctx) // first: the write fails if the server changes from here on
	if err != nil {
		return err
	}
	lost, err := FindLost(ctx, q, rowsOf(batch))
	if err != nil {
		return err
	}
	events := identify(batch, lost)
	events.server = server
	return settleOwed(ctx, q, plan(lost), events)
}

// settleOwed writes owed rows and bits, if the database recognises the events.
func settleOwed(ctx context.Context, q *eventsdb.Queries, w *Writes, events identities) (err error) {
	w.Settle.FirstIds, w.Settle.LastIds = events.runs()
	w.Settle.Identities = events.marks
	w.Settle.Server = events.server
	w.Owed, err = q.Settle(ctx, w.Settle)
	if len(w.Owed) > 0 && !w.Owed[0].Recognised {
		return errUnrecognised
	}
	return err
}

// commitColumns writes a lone subscriber's batch: without a lookup if it has only successes.
func (st *Store) commitColumns(ctx context.Context, batch []queue.Outcome, plan planner) error {
	if w := plan(nil); len(w.Published) == len(batch) && st.OnPublished == nil && len(w.Settle.OwedIds) == 0 {
		if all, err := st.markPublished(ctx, batch); all || err != nil {
			return err
		}
	}
	return pgsession.Within(ctx, st.Pool, st.marking(ctx), func(tx pgx.Tx) error {
		q := eventsdb.New(pgsession.Statements(tx))
		lost, err := FindLost(ctx, q, rowsOf(batch))
		if err != nil {
			return err
		}
		if err := st.writeColumns(ctx, tx, q, plan(lost)); err != nil {
			return err
		}
		superseded, err := q.Superseded(ctx, st.Subscribers[0])
		if superseded {
			return errSuperseded
		}
		return err
	})
}

func (st *Store) writeColumns(ctx context.Context, tx pgx.Tx, q *eventsdb.Queries, w *Writes) (err error) {
	if len(w.Settle.OwedIds) > 0 { // first: only an unpublished event becomes nobody's dead letter
		if err := settleOwed(ctx, q, w, identities{}); err != nil {
			return err
		}
	}
	if len(w.Published) > 0 {
		if err := q.MarkPublishedBatch(ctx, eventsdb.MarkPublishedBatchParams{Ids: w.Published, Durable: w.Settle.Durable}); err != nil {
			return err
		}
	}
	if err := st.hook(ctx, tx, w.Published); err != nil {
		return err
	}
	if len(w.Retries.Ids) > 0 {
		w.Retried, err = q.MarkRetryBatch(ctx, w.Retries)
		if err != nil {
			return err
		}
	}
	if len(w.Dead.Ids) > 0 {
		return q.MarkDeadBatch(ctx, w.Dead)
	}
	return nil
}

func rowsOf(batch []queue.Outcome) []*queue.Row {
	rows := make([]*queue.Row, len(batch))
	for i, o := range batch {
		rows[i] = o.Row
	}
	return rows
}
