package main

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/demo"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller"
)

// Only the help says that these names are deprecated. Cobra's own warning would get into the output
// that scripts read.

// newDeprecatedListCommand returns `outbox list`.
func newDeprecatedListCommand(a *app) *cobra.Command {
	cmd := newListCommand(a, "")
	cmd.Hidden = true
	cmd.Long = "Deprecated: use `outbox events list`, which does the same."
	return cmd
}

// addLaneCapFlag adds `run --lane-cap`.
func addLaneCapFlag(cmd *cobra.Command, c *outbox.Config) {
	//lint:ignore SA1019 the flag is deprecated with its field
	value := (*number)(&c.LaneCap)
	*value = poller.DefaultLaneCap
	cmd.Flags().Var(value, "lane-cap", "deprecated: how many events of one aggregate may wait in memory when room is short")
}

// withRateFlag adds `demo --rate`.
func withRateFlag(cmd *cobra.Command) *cobra.Command {
	const most = 1000
	var pause time.Duration
	cmd.Flags().Func("rate", "deprecated: the `number` of events a second. To measure, use outbox bench", func(s string) error {
		rate, err := strconv.ParseFloat(s, 64)
		if err != nil || !(rate > 0 && rate <= most) {
			return fmt.Errorf("%s is not a number above 0 and at most %d", quoteValue(s), most)
		}
		pause = time.Duration(min(float64(time.Second)/rate, math.MaxInt64/2)) // a tiny rate would overflow
		return nil
	})
	onlyAsFlags(cmd.Flags(), "rate")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if pause == 0 {
			return nil
		}
		if cmd.Flag("services").Value.String() != "1" {
			return usageErrorf("--rate works with one service only: leave out --rate or --services")
		}
		cmd.SetContext(demo.WithPause(cmd.Context(), pause))
		return nil
	}
	return cmd
}

// deprecatedStatus has the deprecated fields of `outbox status -o json`.
type deprecatedStatus struct {
	Owner         *admin.Session `json:"owner"` // of several, the keeper
	BlockedBy     *admin.Session `json:"blocked_by"`
	Standbys      int64          `json:"standbys"`
	Listeners     int64          `json:"listeners"`
	Due           int64          `json:"due"`
	LastMinute    int64          `json:"published_last_minute"`
	LastHour      int64          `json:"published_last_hour"`
	OldestPending *float64       `json:"oldest_pending_seconds"`
	AtLeast       []string       `json:"at_least"` // the fields whose count has stopped
}

// read fills in the fields that go with an overview.
func (s *deprecatedStatus) read(ctx context.Context, conn *pgx.Conn, o *admin.Overview) error {
	w := o.Workers
	*s = deprecatedStatus{BlockedBy: w.BlockedBy, Standbys: w.Standbys, Listeners: w.Listeners, AtLeast: []string{}}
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
		s.stopped("pending", o.Number(admin.Pending).AtLeast)
		s.stopped("held", o.Number(admin.Held).AtLeast)
		s.stopped("due", o.Due > 0 && o.Number(admin.Retrying).AtLeast)
		s.stopped("retrying", o.Number(admin.Retrying).AtLeast)
		s.stopped("dead", o.Number(admin.Dead).AtLeast)
		return s.countPublished(ctx, eventsdb.New(tx), o.OldestPending)
	})
}

// countPublished counts among the newest events. If the backlog reaches further back than those, it
// also counts just below the backlog, where the worker is.
func (s *deprecatedStatus) countPublished(ctx context.Context, q *eventsdb.Queries, oldestPending int64) error {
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
	s.stopped("published_last_minute", more && newest.BeforeMinute == 0)
	s.stopped("published_last_hour", more && newest.BeforeHour == 0)
	return nil
}

func (s *deprecatedStatus) stopped(field string, stopped bool) {
	if stopped {
		s.AtLeast = append(s.AtLeast, field)
	}
}
