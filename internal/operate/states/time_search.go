package states

import (
	"context"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// timeSearch finds ids by published_at, which has no index, with a binary search. It remembers the
// rows that it has read, so that subscribers with similar start times share the statements.
type timeSearch struct {
	queries *eventsdb.Queries
	ids     eventsdb.EventIDRangeRow
	times   map[int64]pgtype.Timestamptz // nil before the first search
}

// firstIDPublishedSince estimates the lowest id that was published at or after the given time, and
// subtracts a safety margin. An old event that was published late can lie below the result.
func (s *timeSearch) firstIDPublishedSince(ctx context.Context, at time.Time) (id int64, err error) {
	const margin = 1000
	if s.times == nil {
		s.times = make(map[int64]pgtype.Timestamptz)
		s.ids, err = s.queries.EventIDRange(ctx)
	}
	low := s.ids.FirstID
	high := s.ids.LastID
	// Halving each id first avoids an overflow.
	for err == nil && high/2-low/2 > margin/2 {
		middle := low/2 + high/2
		if !s.times[middle].Valid {
			s.times[middle], err = s.queries.PublishedAround(ctx, middle)
		}
		if isBefore(s.times[middle], at) {
			low = middle
		} else {
			high = middle
		}
	}
	return max(low, math.MinInt64+margin) - margin, err
}

func isBefore(t pgtype.Timestamptz, at time.Time) bool {
	return t.InfinityModifier == pgtype.NegativeInfinity || t.InfinityModifier == pgtype.Finite && t.Time.Before(at)
}
