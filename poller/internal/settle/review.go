package settle

import (
	"context"
	"time"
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
