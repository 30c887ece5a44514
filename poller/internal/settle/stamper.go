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

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Stamper sets published_at on events whose subscribers all have their bits. It works after the
// bits are committed: within their transactions, two last finishers would each miss the other. No
// delivery waits for it.
//
// It visits the blocks in which this worker has set bits. Now and then it also reviews all
// unpublished events, for those that were locked, or whose worker was killed.
type Stamper struct {
	Target
	keeper func() bool // whether this worker reviews for its group
	log    zerolog.Logger
	Condition

	mu     sync.Mutex
	blocks map[int64]struct{}
	wake   chan struct{}
	asked  atomic.Bool // for a review

	stampSize, reviewSize pagesize.Limit

	lockedAt   time.Time // when a locked event last made a stamp fail
	reviewAt   time.Time // the next step of the review
	reviewFrom int64     // the id that it has come to
}

const (
	// stampEvery is the least time between two visits of the same block.
	stampEvery = 100 * time.Millisecond
	// backlogBlocks new blocks within stampEvery show a backlog: over 20,000 events a second.
	backlogBlocks = 3
	yieldAtMost   = 2 * time.Second
	// stampAgain is the pause after a failure.
	stampAgain = time.Second
	// reviewEvery is the pause between two reviews. A group with a hook stamps for all groups, and
	// finds their bits only by reviewing.
	reviewEvery  = 5 * time.Second
	reviewForAll = 250 * time.Millisecond
	// reviewRest limits the cost of reviews. It is the pause after a step that stamps nothing.
	reviewRest = 50 * time.Millisecond
	// reviewRows is how many dead letters one step of a review passes over.
	reviewRows = 10_000
	// skipLockedFor is how long stamps lock each event first after they met a locked one.
	skipLockedFor = time.Minute
)

func NewStamper(t Target, keeper func() bool, log zerolog.Logger) *Stamper {
	return &Stamper{Target: t, keeper: keeper, log: log, blocks: make(map[int64]struct{}), wake: make(chan struct{}, 1), reviewFrom: math.MinInt64}
}

// visit takes in blocks in which bits were committed.
func (s *Stamper) visit(blocks ...int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range blocks {
		s.blocks[b] = struct{}{}
		pause.Signal(s.wake)
	}
}

// Review asks for a review soon. It never blocks.
func (s *Stamper) Review() {
	s.asked.Store(true)
	pause.Signal(s.wake)
}

// Run stamps until ctx ends. Once last is closed, it visits the blocks that are left and returns.
func (s *Stamper) Run(ctx context.Context, last <-chan struct{}) {
	for ctx.Err() == nil {
		s.yield(ctx, last)
		began := time.Now()
		pause := stampEvery
		err := errors.Join(s.visitBlocks(ctx), s.reviewUntil(ctx, began.Add(stampEvery)))
		s.report(ctx, err)
		if err != nil {
			pause = stampAgain
		}
		if !await(ctx, began.Add(pause), nil, last) || !await(ctx, s.reviewAt, s.wake, last) {
			s.report(ctx, s.visitBlocks(ctx))
			return
		}
	}
}

// yield leaves the server to a named group that works off a backlog, for yieldAtMost. The group's
// progress is durable without stamps, and those cost the server more than reading and marking.
func (s *Stamper) yield(ctx context.Context, last <-chan struct{}) {
	for end, before := time.Now().Add(yieldAtMost), 0; s.Group != "" && time.Now().Before(end); {
		s.mu.Lock()
		blocks := len(s.blocks)
		s.mu.Unlock()
		if blocks-before < backlogBlocks || !await(ctx, time.Now().Add(stampEvery), nil, last) {
			return
		}
		before = blocks
	}
}

// await waits for a time or a wake. It reports false if the stamper is to end.
func await(ctx context.Context, until time.Time, wake, last <-chan struct{}) bool {
	select {
	case <-time.After(time.Until(until)):
		return true
	case <-wake:
		return true
	case <-last:
	case <-ctx.Done():
	}
	return false
}

func (s *Stamper) visitBlocks(ctx context.Context) (failure error) {
	s.mu.Lock()
	blocks := slices.Sorted(maps.Keys(s.blocks))
	clear(s.blocks)
	s.mu.Unlock()
	for i, b := range blocks {
		if _, err := s.stampBlock(ctx, b); err != nil {
			failure = err
			if !refusesEvent(err) {
				s.visit(blocks[i:]...)
				break
			}
		}
	}
	return failure
}

// reviewUntil takes the review on, block by block.
func (s *Stamper) reviewUntil(ctx context.Context, end time.Time) error {
	if s.reviewFrom == math.MinInt64 { // between two reviews
		if !s.asked.Swap(false) && (time.Now().Before(s.reviewAt) || !s.keeper()) {
			if time.Now().After(s.reviewAt) {
				s.endReview()
			}
			return nil
		}
		s.reviewAt = time.Now()
		s.reviewFrom = math.MinInt64 + 1
	}
	for began := time.Now(); s.reviewAt.Before(end) && began.Before(end); began = time.Now() {
		block, err := s.nextBlock(ctx)
		if errors.Is(err, pgx.ErrNoRows) {
			s.endReview()
			return nil
		}
		if err != nil {
			return err
		}
		n, err := s.stampBlock(ctx, block)
		s.reviewFrom = (block + 1) << blockBits
		if s.reviewFrom == math.MinInt64 { // the last id
			s.endReview()
			return err
		}
		if err != nil {
			return err
		}
		if n == 0 {
			s.reviewAt = began.Add(max(0, s.reviewAt.Sub(began)) + reviewRest)
		}
	}
	return nil
}

func (s *Stamper) endReview() {
	s.reviewFrom = math.MinInt64
	s.reviewAt = time.Now().Add(reviewEvery)
	if s.Group != "" && s.OnPublished != nil || s.asked.Load() {
		s.reviewAt = time.Now().Add(reviewForAll)
	}
}

func (s *Stamper) nextBlock(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	block, err := s.queries().NextToStamp(ctx, eventsdb.NextToStampParams{
		FromID: s.reviewFrom, GroupName: s.Group, Hooked: s.OnPublished != nil, PageSize: int64(s.reviewSize.Of(reviewRows)),
	})
	s.reviewSize.Note(err)
	return block, err
}

// stampBlock stamps a block, and remembers it if that fails. After a timeout it stamps in parts.
func (s *Stamper) stampBlock(ctx context.Context, block int64) (stamped int, failure error) {
	const blockSize = 1 << blockBits
	for offset := 0; offset < blockSize && (failure == nil || refusesEvent(failure)); {
		size := min(s.stampSize.Of(blockSize), blockSize-offset)
		from := block<<blockBits + int64(offset)
		n, err := s.stampRange(ctx, from, from+int64(size-1))
		s.stampSize.Note(err)
		stamped += n
		offset += size
		failure = cmp.Or(err, failure)
	}
	if failure != nil {
		s.visit(block)
	}
	return stamped, failure
}

// refusesEvent reports whether single events are the cause of err.
func refusesEvent(err error) bool {
	return isDataFault(err) && errtext.SQLState(err) != errtext.InsufficientPrivilege
}

// stampRange halves a range that the database refuses, until the offenders are alone.
func (s *Stamper) stampRange(ctx context.Context, from, to int64) (int, error) {
	n, err := s.stamp(ctx, from, to)
	if errtext.SQLState(err) == lockNotAvailable && !isHookError(err) {
		s.lockedAt = time.Now()
		n, err = s.stamp(ctx, from, to)
	}
	switch {
	case !refusesEvent(err):
		return n, err
	case from == to:
		return 0, fmt.Errorf("event %d: %w", from, err)
	}
	middle := from + (to-from)/2
	n, err = s.stampRange(ctx, from, middle)
	if err != nil && !refusesEvent(err) {
		return n, err
	}
	more, second := s.stampRange(ctx, middle+1, to)
	return n + more, cmp.Or(second, err)
}

func (s *Stamper) stamp(ctx context.Context, from, to int64) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	began := time.Now()
	hooked := s.OnPublished != nil
	p := eventsdb.StampParams{
		FromID: from, ToID: to, GroupName: s.Group, Hooked: hooked, Durable: s.Durable,
		SkipLocked: hooked || began.Sub(s.lockedAt) < skipLockedFor, // another replica may freeze in its hook
	}
	var ids []int64
	if hooked {
		err = pgsession.Within(ctx, s.Pool, s.marking(ctx), func(tx pgx.Tx) (err error) {
			ids, err = eventsdb.New(pgsession.Statements(tx)).Stamp(ctx, p)
			if err != nil {
				return err
			}
			return s.hook(ctx, tx, ids)
		})
	} else {
		ids, err = s.queries().Stamp(ctx, p)
	}
	if len(ids) > 0 {
		s.Observe(Written{Published: len(ids), Took: time.Since(began), Err: err})
	}
	if err != nil {
		s.noteFailover(err)
		return 0, fmt.Errorf("set published_at: %w", err)
	}
	return len(ids), nil
}

// report logs when stamps begin to fail and when they work again.
func (s *Stamper) report(ctx context.Context, err error) {
	switch {
	case ctx.Err() != nil || !s.Note(err):
	case err != nil:
		s.log.Warn().Err(err).Msg("settle_failing")
	default:
		s.log.Info().Msg("settle_recovered")
	}
}
