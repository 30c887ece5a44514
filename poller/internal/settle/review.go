package settle

import (
	"context"
	"math"
	"time"
)

// ReviewAll stamps all events that are complete, without resting. Call it after [Stamper.Run].
func (s *Stamper) ReviewAll(ctx context.Context) error {
	for s.reviewFrom = math.MinInt64 + 1; s.reviewFrom != math.MinInt64; {
		s.reviewAt = time.Now()
		if err := s.reviewUntil(ctx, s.reviewAt.Add(stampEvery)); err != nil {
			return err
		}
	}
	return nil
}
