package poller

import (
	"context"
	"math"
	"time"

	"github.com/outbox/outbox/internal/worker/checkpoint"
	"github.com/outbox/outbox/poller/internal/schedule"
)

const (
	// preparePause is the wait for rows that a handler or another replica is busy with.
	preparePause = 50 * time.Millisecond
	// prepareRows is how many events a slice expands or walks through. Beside other subscribers, a
	// slice of a walk has sharedWalk events.
	prepareRows = 10_000
	sharedWalk  = 2000
	// progressEvery is how often the log shows the progress of a walk.
	progressEvery = 5 * time.Second
)

// prepare does one slice of the work that makes events readable for a subscriber. It expands onward
// rows, which ask for the rest of an aggregate. And it walks through the table for a subscriber
// that asks for the past, was missing, or has dropped types: see the query Walk.
func (o *owner) prepare(ctx context.Context, r *reader) error {
	step := o.walkTable
	if r.onward {
		step = o.expandReplays
	}
	moved, err := step(ctx, r)
	if !moved {
		r.prepareAt = time.Now().Add(preparePause)
	}
	o.knowsStates = false // whether more is to do
	return err
}

func (o *owner) expandReplays(ctx context.Context, r *reader) (moved bool, err error) {
	heads, err := o.source.Expand(ctx, r.Name, r.lanes.Busy(), o.pageOf(schedule.Preparing, prepareRows, sharedPage))
	if !r.walking { // after a walk the reader finds them by itself
		for _, h := range heads {
			r.retries.Note(true)
			r.reloadUnread(h)
			r.lanes.PassRange(h.Aggregate, h.ID, math.MaxInt64)
		}
	}
	return len(heads) > 0, err
}

func (o *owner) walkTable(ctx context.Context, r *reader) (moved bool, err error) {
	at, moved, err := o.source.Walk(ctx, r.Subscriber, r.walked, o.pageOf(schedule.Preparing, prepareRows, sharedWalk))
	if !moved {
		return false, err
	}
	r.walked = at.Reached
	switch {
	case at.Ended:
		r.walked = checkpoint.BeforeAll
		if !r.reported.IsZero() {
			o.log.Info().Str("subscriber", r.Name).Msg("subscriber_prepared")
		}
	case time.Since(r.reported) >= progressEvery:
		r.reported = time.Now()
		o.log.Info().Str("subscriber", r.Name).Int64("event_id", at.Reached).Int64("last_id", at.LastID).
			Msg("subscriber_preparing: it looks through the table once, and then gets events")
	}
	return true, err
}
