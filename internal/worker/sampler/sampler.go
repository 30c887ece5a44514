// Package sampler periodically counts a group's backlog for the worker's metrics.
package sampler

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/archiving"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/delta"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/daily"
)

// sampleTimeout limits one count of the backlog.
const sampleTimeout = 15 * time.Second

// sampler counts only while this worker is the leader among its group's replicas.
type sampler struct {
	interval time.Duration
	isLeader func() bool
	count    func(context.Context) (admin.Backlog, error)
	sampled  func(admin.Backlog, error)
}

// Run passes the backlog of group to sampled once per interval while isLeader returns true, until
// ctx is done. A retention of 0 stands for the archive's default.
func Run(
	ctx context.Context, pool pgsession.Pool, group string, interval, retention time.Duration,
	isLeader func() bool, sampled func(admin.Backlog, error),
) {
	s := sampler{interval: interval, isLeader: isLeader, count: counter(pool, group, retention), sampled: sampled}
	s.run(ctx)
}

// waitsInterval is the time between two searches for waiting events that have outlived the
// retention. A search reads many events, and its result changes slowly.
const waitsInterval = 10 * time.Minute

// growingResults lists the queries whose results grow with the subscribers or the backlog.
var growingResults = []string{
	eventsdb.KnownSubscribers, eventsdb.LiveReports, eventsdb.CheckpointRanges, eventsdb.CommonMarks,
	eventsdb.CountUnmarked, eventsdb.CountOwed, eventsdb.CountDeliveries,
}

// counter returns a function that counts the backlog, and downloads only what has changed since its
// last call.
func counter(pool pgsession.Pool, group string, retention time.Duration) func(context.Context) (admin.Backlog, error) {
	rows := delta.Cache{Only: growingResults}
	oldest := eventsdb.ExpiredWaitsParams{
		After:       math.MinInt64,
		PageSize:    daily.Sample,
		RetentionUs: cmp.Or(retention, archiving.DefaultRetention).Microseconds(),
	}
	var waits archiving.Waits
	var searchedAt time.Time
	return func(ctx context.Context) (b admin.Backlog, err error) {
		err = rows.Read(ctx, func(ctx context.Context) error {
			return pgsession.Within(ctx, pool, pgsession.Snapshot, func(tx pgx.Tx) (err error) {
				b, err = Count(ctx, tx, group)
				if err != nil || time.Since(searchedAt) < waitsInterval {
					return err
				}
				searchedAt = time.Now()
				waits = archiving.Waits{}
				return waits.Add(ctx, transaction.Queries(tx), oldest)
			})
		})
		b.ExpiredWaiting = waits.Events
		return b, err
	}
}

// leaderCheckInterval is how often a sampler checks whether this worker has become the leader. The
// check runs no query.
const leaderCheckInterval = time.Second

// run samples once per interval until ctx is done. It takes the first sample as soon as this worker
// becomes the leader.
func (s *sampler) run(ctx context.Context) {
	tick := time.NewTicker(min(leaderCheckInterval, s.interval))
	defer tick.Stop()
	var next time.Time
	for {
		now := time.Now()
		if !s.isLeader() {
			next = now
		} else if !now.Before(next) {
			next = now.Add(s.interval)
			s.sample(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (s *sampler) sample(ctx context.Context) {
	countCtx, cancel := context.WithTimeoutCause(ctx, sampleTimeout, fmt.Errorf("it took longer than %s", sampleTimeout))
	defer cancel()
	b, err := s.count(countCtx)
	if ctx.Err() == nil {
		s.sampled(b, err)
	}
}
