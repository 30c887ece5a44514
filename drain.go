package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/worker/scheduled"
	"github.com/outbox/outbox/poller"
)

// ErrBusy is returned by [Worker.Drain] if another worker of the group works for five more seconds.
var ErrBusy = poller.ErrBusy

// Drained is the result of [Worker.Drain]. An event counts once for each of its subscribers.
type Drained struct {
	// Delivered counts the events that were handled and marked.
	Delivered int
	// Failed counts the events that have failed in this call: they wait for a retry, or are dead
	// letters. Scheduled events that the outbox has refused count too.
	Failed int
	// NextDue is when the next retry or scheduled event is due, by this machine's clock. For a
	// receiver that is away it is the end of the pause that the receiver has asked for, or else
	// now. It is zero if no event waits for a time.
	NextDue time.Time
	// Waiting names the subscribers that are paused, or whose receiver is away. They keep their
	// events for a later call.
	Waiting []string
}

// Drain delivers the events that are due, and returns. It is for cron jobs and functions, and can
// be called again. It keeps no connection of its own between two calls.
//
// Drain ends when every event that was committed before the call is delivered, has failed, or is
// blocked. It also takes events that come meanwhile, until a fetch is empty. It never waits for a
// delay of the retry policy, an open transaction or a paused subscriber. It probes a receiver that
// is away for one second, sits out the short pauses of one that throttles, and repeats a first
// failure that the receiver may have caused. It does not archive.
//
// Drain works alone, as with [Config.Single], or returns [ErrBusy]. Failed events are no error. If
// ctx ends or the database fails, Drain stops as [Worker.Run] does, and returns the cause with the
// counts so far.
func (w *Worker) Drain(ctx context.Context) (result Drained, err error) {
	select {
	case w.working <- struct{}{}:
		defer func() { <-w.working }()
		result, err = w.drain(ctx)
	case <-time.After(poller.BusyAfter):
		err = ErrBusy
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return result, fmt.Errorf("outbox: %w", err)
	}
	return result, nil
}

func (w *Worker) drain(ctx context.Context) (Drained, error) {
	db, err := w.open(ctx)
	if err != nil {
		return Drained{}, err
	}
	defer db.close()
	cfg := w.pollerConfig(db)
	cfg.Share = false
	p, err := poller.New(cfg)
	if err != nil {
		return Drained{}, err
	}
	var (
		mover   = scheduled.Mover{DB: db.pool, Log: w.cfg.Log}
		moved   scheduled.Result
		refused int
	)
	move := func(ctx context.Context) (err error) {
		moved, err = mover.MoveDue(ctx)
		refused += moved.Refused
		return err
	}
	if err := move(ctx); err != nil {
		return Drained{}, err
	}
	report := func(ctx context.Context) { w.report(ctx, db, p, nil, func() {}) }
	defer w.accompany(ctx, db, p, report)()
	result, err := p.Drain(ctx, move)
	result.Failed += refused
	if due := moved.NextDue.Add(-w.clock.ahead()); !moved.NextDue.IsZero() && (result.NextDue.IsZero() || due.Before(result.NextDue)) {
		result.NextDue = due
	}
	result.NextDue = result.NextDue.UTC()
	return Drained(result), err
}
