package settle

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// ReviewAll scans all unpublished events without sleeping, and sets published_at on those that
// every subscriber has finished with. Call it only after [Stamper.Run] has returned.
func (s *Stamper) ReviewAll(ctx context.Context) error {
	s.reviewFrom = reviewStart
	for s.reviewFrom != noReview {
		s.reviewAt = time.Now()
		if err := s.reviewUntil(ctx, s.reviewAt.Add(stampInterval)); err != nil {
			return err
		}
	}
	return nil
}

// reviewUntil starts a review if one is due, and advances it block by block until the deadline.
func (s *Stamper) reviewUntil(ctx context.Context, deadline time.Time) error {
	if s.reviewFrom == noReview {
		requested := s.reviewRequested.Swap(false)
		if !requested && (time.Now().Before(s.reviewAt) || !s.isLeader()) {
			if time.Now().After(s.reviewAt) {
				s.endReview() // another replica runs this review, so only schedule the next one
			}
			return nil
		}
		needless, err := s.isNeedless(ctx, requested)
		if needless || err != nil {
			s.endReview()
			return err
		}
		s.reviewAt = time.Now()
		s.reviewFrom = reviewStart
	}

	for began := time.Now(); s.reviewAt.Before(deadline) && began.Before(deadline); began = time.Now() {
		block, err := s.nextBlock(ctx)
		s.slowestSearch = max(s.slowestSearch, time.Since(began))
		if errors.Is(err, pgx.ErrNoRows) {
			s.endReview()
			return nil
		}
		if err != nil {
			return err
		}
		n, err := s.stampBlock(ctx, block)
		s.reviewFrom = (block + 1) << blockBits
		if s.reviewFrom == math.MinInt64 { // overflow: this block holds the highest possible id
			s.endReview()
			return err
		}
		if err != nil {
			return err
		}
		if n == 0 {
			s.backlog.add(block)
			s.reviewAt = began.Add(max(0, s.reviewAt.Sub(began)) + reviewIdleDelay)
		}
	}
	return nil
}

// backlog describes the blocks in which the last review has found nothing to stamp. They can wait
// for days, as for a paused subscriber, and each costs a review two statements.
type backlog struct {
	blocks     int
	firstBlock int64
	visitedAt  time.Time
	digest     int64 // the result of MarksDigest before that review, or 0
}

func (b *backlog) add(block int64) {
	if b.blocks == 0 {
		b.firstBlock = block
	}
	b.blocks++
	b.visitedAt = time.Now()
}

const (
	// backlogRestPerBlock is the time that each block after the first adds to a backlog's rest.
	backlogRestPerBlock = 5 * time.Second
	// maxBacklogRest limits the rest of a large backlog.
	maxBacklogRest = time.Minute
)

// rest returns for how long reviews are skipped while the digest stays the same. They cannot end
// altogether, because the digest shows neither that a lock on an event has ended, nor a late commit
// before firstBlock.
func (b *backlog) rest() time.Duration {
	return min(time.Duration(b.blocks-1)*backlogRestPerBlock, maxBacklogRest)
}

// isNeedless reports whether a review would only visit an unchanged backlog again. If not, the
// caller must begin one.
func (s *Stamper) isNeedless(ctx context.Context, requested bool) (bool, error) {
	last := s.backlog
	s.backlog = backlog{}
	if requested || last.rest() <= 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	digest, err := s.queries().MarksDigest(ctx, last.firstBlock)
	if err == nil && digest == last.digest && time.Since(last.visitedAt) < last.rest() {
		s.backlog = last
		return true, nil
	}
	s.backlog.digest = digest
	return false, err
}

// endReview ends the running review, if any, and schedules the next one.
func (s *Stamper) endReview() {
	s.reviewFrom = noReview
	rest := s.rest.After(s.slowestSearch)
	s.slowestSearch = 0
	switch {
	case s.reviewRequested.Load():
		rest = shortReviewInterval
	case s.Group != "" && s.OnPublished != nil:
		rest = max(rest, shortReviewInterval)
	default:
		rest = max(rest, reviewInterval)
	}
	s.reviewAt = time.Now().Add(rest)
}

// nextBlock returns the next block that the review must visit, or pgx.ErrNoRows at the end.
func (s *Stamper) nextBlock(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	block, err := s.queries().NextToStamp(ctx, eventsdb.NextToStampParams{
		FromID:    s.reviewFrom,
		GroupName: s.Group,
		Hooked:    s.OnPublished != nil,
		PageSize:  int64(s.reviewSize.Next(reviewRows)),
	})
	s.reviewSize.Record(err)
	return block, err
}
