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

// waitsInterval is the time between two searches for waiting events that have outlived the
// retention. A search reads many events, and its result changes slowly.
const waitsInterval = 10 * time.Minute

// growingResults lists the queries whose results grow with the subscribers or the backlog.
var growingResults = []string{
	eventsdb.KnownSubscribers, eventsdb.LiveReports, eventsdb.CheckpointRanges, eventsdb.CommonMarks,
	eventsdb.CountUnmarked, eventsdb.CountOwed, eventsdb.CountDeliveries,
}

// Counter counts a group's backlog.
type Counter func(context.Context) (admin.Backlog, error)

// NewCounter returns a counter that downloads only what has changed since its last call. A
// retention of 0 stands for the archive's default.
func NewCounter(pool pgsession.Pool, group string, retention time.Duration) Counter {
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

// Run passes the backlog to sampled once per interval until ctx is done. It counts only while this
// worker is the leader among its group's replicas, and begins as soon as it becomes the leader.
func Run(ctx context.Context, interval time.Duration, isLeader func() bool, count Counter, sampled func(admin.Backlog, error)) {
	tick := time.NewTicker(min(leaderCheckInterval, interval))
	defer tick.Stop()
	var next time.Time
	for {
		now := time.Now()
		if !isLeader() {
			next = now
		} else if !now.Before(next) {
			next = now.Add(interval)
			sample(ctx, count, sampled)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func sample(ctx context.Context, count Counter, sampled func(admin.Backlog, error)) {
	countCtx, cancel := context.WithTimeoutCause(ctx, sampleTimeout, fmt.Errorf("it took longer than %s", sampleTimeout))
	defer cancel()
	b, err := count(countCtx)
	if ctx.Err() == nil {
		sampled(b, err)
	}
}
