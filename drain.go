package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/internal/worker/scheduled"
	"github.com/outbox/outbox/poller"
)

// ErrBusy is returned by [Worker.Drain] if another worker of the group is still active after a wait
// of five seconds.
var ErrBusy = poller.ErrBusy

// Drained is the result of [Worker.Drain]. An event counts once for each of its subscribers.
type Drained struct {
	// Delivered counts the events that were handled and recorded as delivered.
	Delivered int
	// Failed counts the events that failed during this call, and now await a retry or are dead
	// letters. It includes scheduled events that could not be inserted into the outbox.
	Failed int
	// NextDue is when the next retry or scheduled event is due, by this machine's clock. Events for
	// an unavailable receiver are due when the pause that it requested ends, or now if it requested
	// none. NextDue is zero if there is no such event.
	NextDue time.Time
	// Waiting lists the subscribers that are paused or whose receiver is unavailable. Their events
	// are kept for a later call.
	Waiting []string
}

// Drain delivers the events that are due, and then returns. Use it instead of [Worker.Run] in cron
// jobs and serverless functions. It can be called repeatedly, and keeps none of its own connections
// open between calls. It does not run the daily archive. Set [Config.NextRunWithin], so that the
// group is not reported as down between calls.
//
// Drain returns when every event committed before the call is delivered, has failed, or is blocked.
// It also handles events that arrive in the meantime, until a fetch finds none. It never waits for
// a delay of the retry policy, an open transaction or a paused subscriber. It does probe an
// unavailable receiver for one second, wait out the short pauses of a throttling receiver, and
// retry a first failure that the receiver may have caused.
//
// Drain must be the only active worker of its group, as with [Config.Single]; otherwise it returns
// [ErrBusy]. Failed events are counted in the result and cause no error. If ctx is done or the
// database fails, Drain shuts down as Run does, and returns the cause with the counts so far.
func (w *Worker) Drain(ctx context.Context) (result Drained, err error) {
	select {
	case w.active <- struct{}{}:
		defer func() { <-w.active }()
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
	db, err := w.open(ctx, preflight.Begin, w.ownerRole())
	if err != nil {
		return Drained{}, err
	}
	defer db.Close(ctx)

	cfg := w.pollerConfig(db)
	cfg.Share = false
	p, err := poller.New(cfg)
	if err != nil {
		return Drained{}, err
	}

	var (
		mover   = scheduled.Mover{DB: db.Pool, Log: w.cfg.Log}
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

	report := func(ctx context.Context) { db.monitor.Report(ctx, nil, func() {}) }
	ctx, stopTasks := w.startTasks(ctx, db, p, nil, report)
	defer stopTasks()

	result, err := p.Drain(ctx, move)
	if err == nil {
		db.monitor.ReportRun(ctx, w.cfg.NextRunWithin, result.Waiting, w.recorder.Load())
	}
	result.Failed += refused
	if !moved.NextDue.IsZero() {
		due := moved.NextDue.Add(-w.clock.Offset()) // by this machine's clock
		if result.NextDue.IsZero() || due.Before(result.NextDue) {
			result.NextDue = due
		}
	}
	result.NextDue = result.NextDue.UTC()
	return Drained(result), err
}
