package settle

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgjson"
)

// ReviewAll scans all unpublished events without sleeping, and sets published_at on those that
// every subscriber has finished with. Call it only after [Stamper.Run] has returned.
func (s *Stamper) ReviewAll(ctx context.Context) error {
	s.reviewFrom = reviewStart
	for s.reviewing() {
		s.reviewAt = time.Now()
		if err := s.reviewUntil(ctx, s.reviewAt.Add(stampInterval)); err != nil {
			return err
		}
	}
	return nil
}

func (s *Stamper) reviewing() bool { return s.reviewFrom != noReview || len(s.finished) > 0 }

// reviewUntil starts a review if one is due, and advances it step by step until the deadline.
func (s *Stamper) reviewUntil(ctx context.Context, deadline time.Time) error {
	if !s.reviewing() {
		requested := s.reviewRequested.Swap(false)
		if !requested && (time.Now().Before(s.reviewAt) || !s.isLeader()) {
			if time.Now().After(s.reviewAt) {
				s.endReview() // another replica runs this review, so only schedule the next one
			}
			return nil
		}
		s.reviewAt = time.Now()
		s.reviewFrom = reviewStart
		if err := s.lookForOtherGroups(ctx); err != nil {
			return err
		}
	}

	for began := time.Now(); s.reviewAt.Before(deadline) && began.Before(deadline); began = time.Now() {
		step := s.search
		if len(s.finished) > 0 {
			step = s.stampFinished
		}
		delay, err := step(ctx)
		if !s.reviewing() {
			s.endReview()
			return err
		}
		if err != nil {
			return err
		}
		if delay > 0 {
			s.reviewAt = began.Add(max(0, s.reviewAt.Sub(began)) + delay)
		}
	}
	return nil
}

// search finds the blocks with finished events in the next page of unpublished ones. A backlog can
// wait for days, so a page without such a block is followed by a delay.
func (s *Stamper) search(ctx context.Context) (delay time.Duration, err error) {
	began := time.Now()
	page, err := s.nextPage(ctx)
	s.reviewSize.Record(err)
	took := time.Since(began)
	s.slowestSearch = max(s.slowestSearch, took)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return 0, err
	}
	s.finished = page.Blocks
	s.reviewFrom = noReview
	if page.After == nil || *page.After == math.MaxInt64 {
		return 0, nil
	}
	s.reviewFrom = *page.After + 1
	if len(page.Blocks) > 0 {
		return 0, nil
	}
	return max(reviewIdleDelay, s.pageRest.After(took)), nil
}

// reviewPage is the result of the query FinishedBlocks.
type reviewPage struct {
	Blocks []int64
	After  *int64 // nil on the last page
}

// nextPage returns pgx.ErrNoRows at the end. Its first query spares an idle worker the second,
// which is longer and takes more time to plan.
func (s *Stamper) nextPage(ctx context.Context) (page reviewPage, err error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	rows := s.reviewSize.Next(reviewRows)
	block, err := s.queries().NextToStamp(ctx, eventsdb.NextToStampParams{
		FromID:    s.reviewFrom,
		GroupName: s.Group,
		Hooked:    s.OnPublished != nil,
		PageSize:  int64(rows),
	})
	if err != nil {
		return page, err
	}
	news, err := s.queries().FinishedBlocks(ctx, eventsdb.FinishedBlocksParams{
		FromID:     max(s.reviewFrom, block<<idrange.BlockBits),
		PageSize:   int32(rows),
		MostBlocks: int32(max(1, rows/reviewRowsPerBlock)),
	})
	if err == nil {
		err = pgjson.Update(&page, news)
	}
	return page, err
}

// stampFinished stamps the next block that the search has found. That changes nothing if its events
// are locked or wait for a standby, or another worker was quicker.
func (s *Stamper) stampFinished(ctx context.Context) (delay time.Duration, err error) {
	block := s.finished[0]
	s.finished = s.finished[1:]
	began := time.Now()
	n, err := s.stampBlock(ctx, block)
	if n == 0 {
		delay = max(reviewIdleDelay, s.pageRest.After(time.Since(began)))
	}
	return delay, err
}

// lookForOtherGroups updates s.stampsForOthers, at most once per reviewInterval.
func (s *Stamper) lookForOtherGroups(ctx context.Context) error {
	if s.OnPublished == nil || time.Since(s.groupsReadAt) < reviewInterval {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	rows, err := s.queries().OtherGroupExists(ctx, s.Group)
	if err != nil {
		return err
	}
	s.stampsForOthers = rows > 0
	s.groupsReadAt = time.Now()
	return nil
}

// endReview schedules the next review.
func (s *Stamper) endReview() {
	rest := s.rest.After(s.slowestSearch)
	s.slowestSearch = 0
	switch {
	case s.reviewRequested.Load():
		rest = shortReviewInterval
	case s.stampsForOthers:
		rest = max(rest, shortReviewInterval)
	default:
		rest = max(rest, reviewInterval)
	}
	s.reviewAt = time.Now().Add(rest)
}
