package settle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Stamper stamps events: it sets published_at once every subscriber has set its bit in
// events.outbox_mark, and none has an owed row. It runs after the bits are committed, because two
// subscribers that finish concurrently would not see each other's bits within their transactions.
// Delivery never waits for it.
//
// The stamper works on blocks of 1,024 ids, and normally visits only the blocks in which this
// worker has set bits. It also runs a periodic review: a scan of all unpublished events, which
// catches those that were locked or discarded, or whose worker was killed.
type Stamper struct {
	Target
	isLeader func() bool // reports whether this worker runs its group's periodic reviews
	stretch  func(time.Duration) time.Duration
	log      zerolog.Logger
	Condition

	mu              sync.Mutex
	blocks          map[int64]struct{} // blocks with new bits; guarded by mu
	wake            chan struct{}
	reviewRequested atomic.Bool

	stampSize, reviewSize pagesize.Limit

	lockedAt   time.Time // last time that a stamp failed on a locked event
	reviewAt   time.Time // time of the next review, or of the running review's next step
	reviewFrom int64     // id at which the running review's search resumes, or noReview
	finished   []int64   // blocks that the search has found, and the review has yet to stamp

	slowestSearch  time.Duration // the running review's longest search
	rest, pageRest pause.Rest    // after a review, and after a page with nothing to stamp

	stampsForOthers bool      // this group has a hook, and another group exists
	groupsReadAt    time.Time // when that was last checked
}

const (
	// stampInterval is the minimum time between two visits to the same block.
	stampInterval = 100 * time.Millisecond
	// backlogBlocks is the number of new blocks per stampInterval that indicates a backlog. It
	// corresponds to more than 20,000 events per second.
	backlogBlocks = 3
	// maxYield limits how long a backlog can postpone stamping.
	maxYield = 2 * time.Second
	// stampRetryDelay replaces stampInterval after a failure.
	stampRetryDelay = time.Second
	// reviewInterval is the time between two reviews.
	reviewInterval = 5 * time.Second
	// shortReviewInterval applies to a group with an OnPublished hook, while another group
	// exists. It stamps on behalf of all groups, and discovers their bits only through reviews.
	shortReviewInterval = 250 * time.Millisecond
	// reviewIdleDelay is the shortest delay after a step of a review that was in vain.
	reviewIdleDelay = 50 * time.Millisecond
	// reviewRows is the maximum number of events that one statement of a review reads.
	reviewRows = 10_000
	// reviewRowsPerBlock limits the blocks of that statement, each of which costs a lookup for each
	// subscriber.
	reviewRowsPerBlock = 100
	// skipLockedFor is how long stamps use SKIP LOCKED after one has failed on a locked event.
	skipLockedFor = time.Minute
)

// Special values of Stamper.reviewFrom.
const (
	noReview    = math.MinInt64     // no search is left
	reviewStart = math.MinInt64 + 1 // the position at which a review starts
)

// NewStamper returns a stamper that writes to t. isLeader reports whether this worker is the leader
// among its group's replicas. stretch lengthens the time between stamps if there are many workers,
// each of whose stamps covers the events of all.
func NewStamper(t Target, isLeader func() bool, stretch func(time.Duration) time.Duration, log zerolog.Logger) *Stamper {
	return &Stamper{
		Target:     t,
		isLeader:   isLeader,
		stretch:    stretch,
		log:        log,
		blocks:     make(map[int64]struct{}),
		wake:       make(chan struct{}, 1),
		reviewFrom: noReview,
	}
}

// enqueue schedules blocks for stamping, after bits were committed in them.
func (s *Stamper) enqueue(blocks ...int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range blocks {
		s.blocks[b] = struct{}{}
		pause.Signal(s.wake)
	}
}

// Review requests an early scan of all unpublished events. It never blocks.
func (s *Stamper) Review() {
	s.reviewRequested.Store(true)
	pause.Signal(s.wake)
}

// Run stamps events until ctx is done. Once drain is closed, it stamps the queued blocks and
// returns.
func (s *Stamper) Run(ctx context.Context, drain <-chan struct{}) {
	for ctx.Err() == nil {
		s.yieldToBacklog(ctx, drain)
		began := time.Now()
		stampErr := s.stampQueued(ctx)
		reviewErr := s.reviewUntil(ctx, began.Add(stampInterval))
		err := errors.Join(stampErr, reviewErr)
		s.report(ctx, err)

		// Sleep for the minimum interval, and then until there is more work.
		interval := stampInterval
		switch {
		case err != nil:
			interval = stampRetryDelay
		case !s.reviewing():
			interval = s.stretch(stampInterval)
		}
		running := sleepUntil(ctx, began.Add(interval), nil, drain)
		if running {
			running = sleepUntil(ctx, s.reviewAt, s.wake, drain)
		}
		if !running {
			err = s.stampQueued(ctx)
			s.report(ctx, err)
			return
		}
	}
}

// yieldToBacklog postpones stamping, for up to maxYield, while the group works through a backlog.
// The bits alone make the group's progress durable, and stamping costs the server more
// than fetching events and setting their bits.
func (s *Stamper) yieldToBacklog(ctx context.Context, drain <-chan struct{}) {
	deadline := time.Now().Add(maxYield)
	before := 0
	for time.Now().Before(deadline) {
		s.mu.Lock()
		blocks := len(s.blocks)
		s.mu.Unlock()
		if blocks-before < backlogBlocks {
			return
		}
		running := sleepUntil(ctx, time.Now().Add(stampInterval), nil, drain)
		if !running { // a shutdown does not wait, even if blocks keep arriving
			return
		}
		before = blocks
	}
}

// sleepUntil sleeps until the given time or a signal on wake. It returns false if the stamper must
// stop, because drain is closed or ctx is done.
func sleepUntil(ctx context.Context, until time.Time, wake, drain <-chan struct{}) bool {
	select {
	case <-time.After(time.Until(until)):
		return true
	case <-wake:
		return true
	case <-drain:
	case <-ctx.Done():
	}
	return false
}

// stampQueued stamps the queued blocks, and returns the last error. It continues past rejected
// events. After any other error it requeues the remaining blocks.
func (s *Stamper) stampQueued(ctx context.Context) (failure error) {
	s.mu.Lock()
	blocks := slices.Sorted(maps.Keys(s.blocks))
	clear(s.blocks)
	s.mu.Unlock()
	for i, b := range blocks {
		if _, err := s.stampBlock(ctx, b); err != nil {
			failure = err
			if !isEventRejected(err) {
				s.enqueue(blocks[i:]...)
				break
			}
		}
	}
	return failure
}

// stampBlock stamps one block, and requeues it on failure. After a timeout, blocks are stamped in
// several smaller statements.
func (s *Stamper) stampBlock(ctx context.Context, block int64) (stamped int, failure error) {
	for offset := 0; offset < idrange.BlockSize && (failure == nil || isEventRejected(failure)); {
		size := min(s.stampSize.Next(idrange.BlockSize), idrange.BlockSize-offset)
		from := block<<idrange.BlockBits + int64(offset)
		n, err := s.stampRange(ctx, from, from+int64(size-1))
		s.stampSize.Record(err)
		stamped += n
		offset += size
		failure = cmp.Or(err, failure)
	}
	if failure != nil {
		s.enqueue(block)
	}
	return stamped, failure
}

// isEventRejected reports whether err was caused by individual events.
func isEventRejected(err error) bool {
	return isDataFault(err) && errtext.SQLState(err) != errtext.InsufficientPrivilege
}

// stampRange stamps the ids in [from, to]. If the database rejects the range, it is bisected so
// that only the offending events stay unstamped.
func (s *Stamper) stampRange(ctx context.Context, from, to int64) (int, error) {
	n, err := s.stamp(ctx, from, to)
	if errtext.SQLState(err) == errtext.LockNotAvailable && !isHookError(err) {
		s.lockedAt = time.Now() // makes the next attempt skip locked events
		n, err = s.stamp(ctx, from, to)
	}
	switch {
	case !isEventRejected(err):
		return n, err
	case from == to:
		return 0, fmt.Errorf("event %d: %w", from, err)
	}

	middle := from + (to-from)/2
	n, err = s.stampRange(ctx, from, middle)
	if err != nil && !isEventRejected(err) {
		return n, err
	}
	more, secondErr := s.stampRange(ctx, middle+1, to)
	return n + more, cmp.Or(secondErr, err)
}

// stamp stamps the ids in [from, to] in one transaction, which includes the OnPublished hook. It
// returns the number of stamped events.
func (s *Stamper) stamp(ctx context.Context, from, to int64) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	began := time.Now()
	hooked := s.OnPublished != nil
	p := eventsdb.StampParams{
		FromID:    from,
		ToID:      to,
		GroupName: s.Group,
		Hooked:    hooked,
		Durable:   s.Durable,
		// With a hook, never wait for a lock: the replica that holds it may hang in its hook.
		SkipLocked: hooked || began.Sub(s.lockedAt) < skipLockedFor,
	}

	var found eventsdb.StampRow
	if hooked {
		err = pgsession.Within(ctx, s.Pool, s.transactionKind(ctx), func(tx pgx.Tx) (err error) {
			found, err = eventsdb.New(pgsession.Statements(tx)).Stamp(ctx, p)
			if err != nil {
				return err
			}
			return s.runHook(ctx, tx, found.Ids)
		})
	} else {
		found, err = s.queries().Stamp(ctx, p)
	}

	if len(found.Ids) > 0 {
		s.Observe(Written{Published: len(found.Ids), Took: time.Since(began), Err: err})
	}
	if err == nil {
		err = s.mirrorUnclaimed(ctx, from, to, found.Unclaimed)
	}
	if err != nil {
		s.resetPoolIfReadOnly(err)
		return 0, fmt.Errorf("set published_at: %w", err)
	}
	return len(found.Ids), nil
}

// report records the result of a round. It logs only when stamps begin to fail or recover.
func (s *Stamper) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	changed := s.Record(err)
	if !changed {
		return
	}
	if err != nil {
		s.log.Warn().Err(err).Msg("settle_failing")
	} else {
		s.log.Info().Msg("settle_recovered")
	}
}
