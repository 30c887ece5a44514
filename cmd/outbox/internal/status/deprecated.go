package status

import (
	"context"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// DeprecatedJSON has the deprecated fields of `outbox status -o json`.
type DeprecatedJSON struct {
	Owner         *admin.Session `json:"owner"` // the leader, if there are several workers
	BlockedBy     *admin.Session `json:"blocked_by"`
	Standbys      int64          `json:"standbys"`
	Listeners     int64          `json:"listeners"`
	Due           int64          `json:"due"`
	LastMinute    int64          `json:"published_last_minute"`
	LastHour      int64          `json:"published_last_hour"`
	OldestPending *float64       `json:"oldest_pending_seconds"`
	AtLeast       []string       `json:"at_least"` // the fields that are lower bounds
}

// read fills in s from the overview and further queries.
func (s *DeprecatedJSON) read(ctx context.Context, conn *pgx.Conn, o *admin.Overview) error {
	w := o.Workers
	*s = DeprecatedJSON{
		BlockedBy: w.BlockedBy,
		Standbys:  w.Standbys,
		Listeners: w.Listeners,
		AtLeast:   []string{},
	}

	for _, owner := range w.Owners {
		if s.Owner == nil || owner.Keeper {
			s.Owner = &owner.Session
		}
	}
	return pgsession.Within(ctx, conn, pgsession.Snapshot, func(tx pgx.Tx) error {
		if err := eventsdb.New(tx).TuneLookups(ctx); err != nil {
			return err
		}
		s.Due = o.Due
		if o.OldestPending != 0 {
			s.OldestPending = new(o.OldestPendingAge.Seconds())
		}
		s.markLowerBound("pending", o.Number(admin.Pending).AtLeast)
		s.markLowerBound("held", o.Number(admin.Held).AtLeast)
		s.markLowerBound("due", o.Due > 0 && o.Number(admin.Retrying).AtLeast)
		s.markLowerBound("retrying", o.Number(admin.Retrying).AtLeast)
		s.markLowerBound("dead", o.Number(admin.Dead).AtLeast)
		return s.countPublished(ctx, eventsdb.New(tx), o.OldestPending)
	})
}

// countPublished counts recently published events among the newest rows. If the oldest pending
// event precedes those rows, the worker is behind. The rows just before that event were then
// published most recently, so they are counted too.
func (s *DeprecatedJSON) countPublished(ctx context.Context, q *eventsdb.Queries, oldestPending int64) error {
	const bound = admin.CountAtMost + 1
	var below eventsdb.CountPublishedRow
	newest, err := q.CountPublished(ctx, eventsdb.CountPublishedParams{Below: math.MaxInt64, Bound: bound})
	more := newest.Scanned == bound
	if err == nil && more && oldestPending != 0 && oldestPending <= newest.Lowest {
		below, err = q.CountPublished(ctx, eventsdb.CountPublishedParams{Below: oldestPending, Bound: bound})
	}
	if err != nil {
		return fmt.Errorf("count published events: %w", err)
	}
	s.LastMinute = newest.LastMinute + below.LastMinute
	s.LastHour = newest.LastHour + below.LastHour
	s.markLowerBound("published_last_minute", more && newest.BeforeMinute == 0)
	s.markLowerBound("published_last_hour", more && newest.BeforeHour == 0)
	return nil
}

func (s *DeprecatedJSON) markLowerBound(field string, isLowerBound bool) {
	if isLowerBound {
		s.AtLeast = append(s.AtLeast, field)
	}
}
