package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// This file finds the work that must not wait for a large replay. It changes only when a lane is
// reloaded, never what the reload returns, so it cannot break the order.

// holdsUpScans reports whether so many lanes wait for a reload that the normal scan must pause.
func (l *fetchLoop) holdsUpScans(r *reader) bool {
	return r.lanes.WaitingReloads() >= l.cfg.maxWaitingLanes()
}

// scanAhead finds a page of due retries while a replay holds up the normal scan. It passes each
// replayed event once, on the server, and leaves those to the normal scan.
func (l *fetchLoop) scanAhead(ctx context.Context, r *reader) error {
	r.ahead.Overtake(&r.retries)
	limit := l.sizes[readplan.ScanningRetries].Next(l.cfg.MaxBatchSize)
	found, err := l.source.Due(ctx, r.Name, &r.ahead, queue.Known{}, limit)
	if err != nil {
		return err
	}
	for _, d := range found.Rows {
		if !d.Replayed {
			l.deferDue(r, d)
		}
	}
	r.ahead.RecordScan(time.Now(), found, len(found.Rows)+found.Omitted == limit)
	return nil
}

// hurryBlocker schedules an urgent reload from the event at which an urgent reload has ended. If
// that event begins a replay request, the request is expanded out of turn.
func (l *fetchLoop) hurryBlocker(ctx context.Context, r *reader, key queue.Aggregate, result fetch.Reloaded) error {
	if result.Blocked {
		l.deferDue(r, readplan.Due{ID: result.Blocker, Aggregate: key})
		return nil
	}
	i := slices.IndexFunc(result.Rows, func(row *queue.Row) bool { return row.Owed && row.State == queue.Waiting })
	if i < 0 || !r.replayRequested || r.paused || r.lanes.BusyAggregates()[key.ID] {
		return nil
	}
	heads, err := l.source.ExpandOne(ctx, r.Name, result.Rows[i].ID, sharedReplayRows)
	for _, head := range heads {
		r.deferExpanded(head)
		r.lanes.Hurry(key)
	}
	return err
}
