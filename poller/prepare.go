package poller

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/readplan"
)

const (
	// prepareBackoff is the wait after a step that made no progress, because a handler or another
	// replica was busy with the rows.
	prepareBackoff = 50 * time.Millisecond
	// prepareRows is the number of events that one step processes.
	prepareRows = 10_000
	// sharedBackfillRows replaces prepareRows for a backfill if the worker has other subscribers,
	// whose fetches must wait for the step.
	sharedBackfillRows = 2000
	// progressLogInterval is how often a backfill logs its progress.
	progressLogInterval = 5 * time.Second
)

// prepare runs one step of a replay or a backfill. Both make past events available to a subscriber,
// and both work in small steps so that the fetch loop stays responsive.
func (l *fetchLoop) prepare(ctx context.Context, r *reader) error {
	step := l.backfill
	if r.replayRequested {
		step = l.expandReplays
	}
	progressed, err := step(ctx, r)
	if !progressed {
		r.prepareAt = time.Now().Add(prepareBackoff)
	}
	if len(r.replayWaitsFor) == 0 {
		l.statesFresh = false // The subscriber's stored state shows whether work remains.
	}
	return err
}

// expandReplays expands replay requests, which ask for all events of an aggregate from some id
// onward, into one row of events.outbox_owed per event. It then schedules reloads of those
// aggregates.
//
// It skips the aggregates with events in flight, which can stay there for as long as a handler is
// slow. If that leaves nothing to expand, it runs no statement until those aggregates change, or
// the states are read again.
func (l *fetchLoop) expandReplays(ctx context.Context, r *reader) (progressed bool, err error) {
	busy := r.lanes.BusyAggregates()
	if len(busy) > 0 && maps.Equal(busy, r.replayWaitsFor) {
		return false, nil
	}
	limit := l.backgroundPageSize(readplan.Preparing, prepareRows, sharedReplayRows)
	heads, err := l.source.Expand(ctx, r.Name, slices.Collect(maps.Keys(busy)), limit)
	r.replayWaitsFor = nil
	if len(heads) == 0 {
		r.replayWaitsFor = busy
	}
	switch {
	case r.backfilling: // After a backfill, the reader restarts and finds these rows anyway.
	case l.cfg.Ordering != PerAggregate:
		r.retries.Restart(time.Now())
	default:
		for _, h := range heads {
			r.deferExpanded(h)
		}
	}
	return len(heads) > 0, err
}

// expandsFirst reports whether the reader must expand its replays before it reads any event.
// Without ordering, a new event does not wait for a replay, whose expansion would then repeat it.
func (l *fetchLoop) expandsFirst(r *reader) bool {
	return l.cfg.Ordering != PerAggregate && r.replayRequested && !r.paused && len(r.replayWaitsFor) == 0
}

// deferExpanded schedules the reload of a replay request that has just been expanded.
func (r *reader) deferExpanded(head readplan.Due) {
	r.retries.RecordFailures(true)
	r.reloadUnread(head)
	r.lanes.DeferRange(head.Aggregate, head.ID, math.MaxInt64)
}

// backfill advances a one-time scan of the table. A subscriber needs one if it asks for past
// events, or was absent for a time. See the SQL query Walk.
func (l *fetchLoop) backfill(ctx context.Context, r *reader) (progressed bool, err error) {
	limit := l.backgroundPageSize(readplan.Preparing, prepareRows, sharedBackfillRows)
	progress, progressed, err := l.source.Backfill(ctx, r.Name, limit)
	if !progressed {
		return false, err
	}
	switch {
	case progress.Ended:
		if !r.progressLoggedAt.IsZero() {
			l.log.Info().Str("subscriber", r.Name).Msg("subscriber_prepared")
		}
	case time.Since(r.progressLoggedAt) >= progressLogInterval:
		r.progressLoggedAt = time.Now()
		l.log.Info().Str("subscriber", r.Name).Int64("event_id", progress.Reached).Int64("last_id", progress.LastID).
			Msg("subscriber_preparing: delivery starts after a one-time scan of the table")
	}
	return true, err
}
