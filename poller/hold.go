package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
)

// statesIntervalHeld is how often the states are read while a command holds a subscriber.
const statesIntervalHeld = 50 * time.Millisecond

// holdReport is what a worker has last told the commands that hold a subscriber.
type holdReport struct {
	partitions partition.Set
	running    []int64
}

// followHold keeps a reader idle while a command holds its subscriber, and tells the command which
// calls have yet to end. Afterwards the reader starts over, because any delivery may have changed.
func (l *fetchLoop) followHold(ctx context.Context, r *reader, state fetch.State) error {
	if state.Unnoticed == nil {
		if r.hold != nil {
			r.hold = nil
			r.restart()
		}
		return nil
	}
	if r.hold == nil {
		r.hold = &holdReport{}
		r.lanes.Outdate()
	}

	report := holdReport{l.held.locked, r.lanes.Running()}
	isNew := partition.Set(*state.Unnoticed)&report.partitions != 0
	if !isNew && report.partitions == r.hold.partitions && slices.Equal(report.running, r.hold.running) {
		return nil
	}
	r.hold = &report
	return l.source.ReportHeld(ctx, r.Name, report.partitions, report.running)
}
