package poller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
)

// BusyAfter is how long [Poller.Drain] waits for the group's lock. Waiting is worthwhile because
// the holder may be another drain that is about to exit and has just missed an event.
const BusyAfter = 5 * time.Second

// ErrBusy is returned by [Poller.Drain] if another worker holds the group's lock for [BusyAfter].
var ErrBusy = fmt.Errorf("another worker of this group is running, and has not stopped within %s", BusyAfter)

// errDrained is the shutdown cause of a completed drain.
var errDrained = errors.New("drained")

// Drained is the result of [Poller.Drain]. An event counts once for each of its subscribers.
type Drained struct {
	// Delivered is the number of successful deliveries.
	Delivered int
	// Failed is the number of deliveries that await a retry or have become dead letters.
	Failed int
	// NextDue is the earliest time at which a retry is due or a pause requested by a receiver ends.
	// An unavailable receiver counts as due now. NextDue is zero if nothing is waiting.
	NextDue time.Time
	// Waiting lists the subscribers that are paused or whose receivers are unavailable.
	Waiting []string
}

// Drain is like [Poller.Run], but returns once no event can be delivered without waiting. Before
// each fetch that could be the last, it calls refill, which may publish more events. It returns an
// error if ctx is done first or the database fails. [Config.Share] must be false.
func (p *Poller) Drain(ctx context.Context, refill func(context.Context) error) (Drained, error) {
	p.drain = newDrain(refill)
	// Completion is detected only while the loop is idle, and a short poll interval could keep the
	// loop busy.
	p.cfg.PollInterval = DefaultPollInterval
	p.cfg.DegradedPollInterval = DefaultPollInterval
	cause, err := p.run(ctx)
	if errors.Is(cause, errDrained) {
		cause = p.stamper.ReviewAll(ctx)
	}
	return p.drain.summary(), errors.Join(cause, err)
}

// drain decides when [Poller.Drain] is complete. Once all readers (one per subscriber) are idle, a
// final round reads the subscribers' states, the due retries and the new events. The drain is
// complete if that round gives the handlers no work. Otherwise another round follows, because
// handlers can publish events.
type drain struct {
	refill        func(context.Context) error
	lockBusySince time.Time // the first failed attempt to get the lock
	failingSince  time.Time // zero while outcomes can be written

	mu         sync.Mutex
	finalRound *fetchLoop // the loop in its final round; nil again after a delivery or failure
	retries    map[delivery]drainRetry
	pauses     map[int]bool // subscribers whose receivers have requested a pause
	result     Drained      // excludes retries, which summary adds
}

// drainRetry is a delivery that failed during the drain and awaits a retry.
type drainRetry struct {
	due       time.Time
	delivered int  // the value of result.Delivered at the time of the failure
	willRetry bool // this drain will retry it, instead of leaving it to the next run
}

// delivery identifies one event for one subscriber.
type delivery struct {
	subscriber int
	id         int64
}

func newDrain(refill func(context.Context) error) *drain {
	return &drain{refill: refill, retries: make(map[delivery]drainRetry), pauses: make(map[int]bool)}
}

// count adds committed outcomes to the result. It does nothing if d is nil.
func (d *drain) count(list []queue.Settlement) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range list {
		s := &list[i]
		key := delivery{s.Row.Subscriber, s.Row.ID}
		last, failedBefore := d.retries[key]
		delete(d.retries, key)
		switch {
		case s.Fenced || s.Undone:
		case s.Result.Kind == dispatch.Retry:
			// After a second failure, retry only if another event was delivered in between. This
			// guarantees that the drain ends.
			progress := !failedBefore || last.delivered < d.result.Delivered
			d.retries[key] = drainRetry{
				due:       earliest(s.DueAt, time.Now().Add(s.Result.Delay)),
				delivered: d.result.Delivered,
				willRetry: flow.RetrySoon(s.Result, progress),
			}
		case s.Result.Kind == dispatch.Dead || s.Orphaned:
			d.result.Failed++
		case s.Row.Unwanted:
			continue
		default:
			d.result.Delivered++
		}
		d.finalRound = nil
	}
}

// postpones reports whether the event has failed during this drain and is left to the next run. If
// no event were postponed, retries with short delays would keep the loop busy forever. It returns
// false if d is nil.
func (d *drain) postpones(r *reader, id int64) bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	retry, failed := d.retries[delivery{r.index, id}]
	return failed && !retry.willRetry
}

// awaitsRetry reports whether the drain must wait for a retry. An operator may have removed the
// event, so the drain waits at most probeWindow past the due time.
func (d *drain) awaitsRetry(loop *fetchLoop, now time.Time) bool {
	givenUp := make([]bool, len(loop.readers))
	for i, r := range loop.readers {
		givenUp[i] = r.givenUp()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, retry := range d.retries {
		if retry.willRetry && !givenUp[key.subscriber] && now.Before(retry.due.Add(probeWindow)) {
			return true
		}
	}
	return false
}

// onIdle is called when the loop has nothing to do. It returns [errDrained] if the drain is
// complete. Otherwise, once all readers are idle, it starts a final round and wakes the loop.
func (d *drain) onIdle(ctx context.Context, loop *fetchLoop) error {
	now := time.Now()
	if slices.ContainsFunc(loop.readers, (*reader).busy) || d.awaitsRetry(loop, now) {
		return nil
	}
	defer loop.mailbox.notify()
	done := d.tryComplete(loop, now)
	if done {
		return errDrained
	}
	loop.statesFresh = false
	for _, r := range loop.readers {
		r.behind = true
		r.retries.Restart(now)
	}
	return d.refill(ctx)
}

// tryComplete reports whether a final round has passed without any outcome, and if so fills in the
// result. Otherwise it records that a new round begins.
func (d *drain) tryComplete(loop *fetchLoop, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.finalRound != loop {
		d.finalRound = loop
		return false
	}
	for _, r := range loop.readers {
		if r.Name == "" { // The placeholder of a worker without subscribers reads nothing.
			continue
		}
		due := r.retries.Next
		if r.halted() {
			d.result.Waiting = append(d.result.Waiting, loop.cfg.Subscribers[r.index])
			due = now
		}
		until := r.lanes.Receiver().Until
		if until.After(now) {
			d.pauses[r.index] = true
			due = until
		}
		if !r.paused {
			d.result.NextDue = earliest(d.result.NextDue, due)
		}
	}
	return true
}

// halted reports whether the subscriber is paused or its receiver is unavailable.
func (r *reader) halted() bool { return r.paused || !r.lanes.Receiver().UnavailableSince.IsZero() }

// givenUp reports whether a drain leaves the subscriber's events to the next run. It does so for a
// halted subscriber, unless the receiver's 503s may come from a rate limiter.
func (r *reader) givenUp() bool {
	receiver := r.lanes.Receiver()
	return r.paused || (!receiver.UnavailableSince.IsZero() && !receiver.MayBeThrottling)
}

// probeWindow is how long a drain keeps probing an unavailable receiver, which may be rejecting
// only one event type.
const probeWindow = time.Second

// busy reports whether the reader still has work that a drain must wait for.
func (r *reader) busy() bool {
	if r.Name == "" {
		return false
	}
	// Handlers run concurrently. Read the stages in the order in which an event passes through
	// them, so that none is missed.
	next := r.lanes.StartAt()
	startable := r.lanes.Startable()
	inFlight, running := r.lanes.Counts()
	if r.givenUp() {
		probing := !next.IsZero() && next.Sub(r.lanes.Receiver().UnavailableSince) < probeWindow
		return startable+running > 0 || probing
	}
	return inFlight > 0 || r.behind || r.backfilling || r.replayRequested
}

// recordLockBusy records a failed attempt to get the lock, and reports whether to give up.
func (d *drain) recordLockBusy(now time.Time) bool {
	d.lockBusySince = earliest(d.lockBusySince, now)
	return now.Sub(d.lockBusySince) >= BusyAfter
}

// checkSettler returns an error once writing outcomes has failed for longer than rejectionTimeout.
// failure is the settler's current error text, or empty.
func (d *drain) checkSettler(failure string, now time.Time) error {
	if failure == "" {
		d.failingSince = time.Time{}
		return nil
	}
	d.failingSince = earliest(d.failingSince, now)
	if now.Sub(d.failingSince) > rejectionTimeout {
		return fmt.Errorf("delivered events cannot be marked: %s", failure)
	}
	return nil
}

// summary returns the drain's result. It takes no lock, so call it only after the run.
func (d *drain) summary() Drained {
	result := d.result
	for key, retry := range d.retries {
		result.Failed++
		if !d.pauses[key.subscriber] {
			result.NextDue = earliest(result.NextDue, retry.due)
		}
	}
	return result
}

// earliest returns the earlier of two times, where zero means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
