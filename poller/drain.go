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

// BusyAfter is how long [Poller.Drain] waits for the ownership. The owner may be another drain that
// has just missed an event.
const BusyAfter = 5 * time.Second

// ErrBusy is returned by [Poller.Drain] if another worker has kept the ownership for [BusyAfter].
var ErrBusy = fmt.Errorf("another worker of this group is at work, and has not stopped within %s", BusyAfter)

// errDrained ends the run of a drain that is complete.
var errDrained = errors.New("drained")

// Drained is the result of [Poller.Drain]. An event counts once for each of its subscribers.
type Drained struct {
	Delivered int
	Failed    int       // they wait for a retry, or are dead letters
	NextDue   time.Time // of a retry, or the end of a receiver's pause; now if one is away; zero: none waits
	Waiting   []string  // the subscribers that are paused or away
}

// Drain is [Poller.Run] until no event can be delivered without waiting. It calls refill, which may
// publish events, before each fetch that can be the last one. It returns an error if ctx ends
// first, or the database fails. [Config.Share] must be false.
func (p *Poller) Drain(ctx context.Context, refill func(context.Context) error) (Drained, error) {
	if p.cfg.Share {
		return Drained{}, errors.New("a drain cannot share the outbox")
	}
	p.drain = newDrain(refill)
	// The end shows only while the loop rests, which a short interval could prevent.
	p.cfg.PollInterval = DefaultPollInterval
	p.cfg.DegradedPollInterval = DefaultPollInterval
	cause, err := p.run(ctx)
	if errors.Is(cause, errDrained) {
		cause = p.stamper.ReviewAll(ctx)
	}
	return p.drain.outcome(), errors.Join(cause, err)
}

// drain decides when [Poller.Drain] ends. Once all readers are idle, a last round reads the
// subscribers' states, the due retries and the new events. The drain is complete if that round
// gives no handler any work. Otherwise another one follows, since handlers can publish.
type drain struct {
	refill    func(context.Context) error
	refusedAt time.Time // when the ownership was first refused
	failingAt time.Time // since when outcomes cannot be written; zero: they can

	mu       sync.Mutex
	checking *owner // whose last round has begun, with no outcome since
	retries  map[delivery]drainRetry
	pauses   map[int]bool // the subscribers whose receivers have asked for a pause that still lasts
	result   Drained      // without the retries
}

// drainRetry is a failure during a drain.
type drainRetry struct {
	due       time.Time
	delivered int  // the drain's count when the event failed
	again     bool // this drain tries the event again
}

// delivery is an event for a subscriber.
type delivery struct {
	subscriber int
	id         int64
}

func newDrain(refill func(context.Context) error) *drain {
	return &drain{refill: refill, retries: make(map[delivery]drainRetry), pauses: make(map[int]bool)}
}

// count takes in committed outcomes. d may be nil.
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
		case s.Result.Kind == dispatch.Retry:
			// Each try after the second needs a delivery, so that the drain ends.
			progress := !failedBefore || last.delivered < d.result.Delivered
			d.retries[key] = drainRetry{
				due:       earliest(s.DueAt, time.Now().Add(s.Result.Delay)),
				delivered: d.result.Delivered,
				again:     flow.RetrySoon(s.Result) && progress,
			}
		case s.Result.Kind == dispatch.Dead || s.Orphaned:
			d.result.Failed++
		case s.Row.Unwanted:
			continue
		default:
			d.result.Delivered++
		}
		d.checking = nil
	}
}

// leaves reports whether an event has failed in this drain, and is left to the next one. Retries
// with short delays would never let the loop rest. d may be nil.
func (d *drain) leaves(r *reader, id int64) bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	retry, failed := d.retries[delivery{r.index, id}]
	return failed && !retry.again
}

// awaitsRetry reports whether an event is about to be tried again. An operator may have removed the
// event, so the wait ends soon after its time.
func (d *drain) awaitsRetry(o *owner, now time.Time) bool {
	halted := make([]bool, len(o.readers))
	for i, r := range o.readers {
		halted[i] = r.halted()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, retry := range d.retries {
		if retry.again && !halted[key.subscriber] && now.Before(retry.due.Add(probeFor)) {
			return true
		}
	}
	return false
}

// atRest is called when the loop has nothing to do. It returns [errDrained] at the end, and wakes
// the loop if it has given the loop more work.
func (d *drain) atRest(ctx context.Context, o *owner) error {
	now := time.Now()
	if slices.ContainsFunc(o.readers, (*reader).busy) || d.awaitsRetry(o, now) {
		return nil
	}
	defer o.inbox.ring()
	if d.complete(o, now) {
		return errDrained
	}
	o.knowsStates = false
	for _, r := range o.readers {
		r.behind = true
		r.retries.FromStart(now)
	}
	return d.refill(ctx)
}

// complete reports whether a last round has passed without outcomes. If not, one begins now.
func (d *drain) complete(o *owner, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.checking != o {
		d.checking = o
		return false
	}
	for _, r := range o.readers {
		due := r.retries.Next
		if r.halted() {
			d.result.Waiting = append(d.result.Waiting, o.cfg.Subscribers[r.index])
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

// halted reports whether the subscriber is paused or away.
func (r *reader) halted() bool { return r.paused || !r.lanes.Receiver().AwaySince.IsZero() }

// probeFor is how long a drain probes a receiver that is away. The receiver may refuse only one
// type.
const probeFor = time.Second

// busy reports whether a drain must wait for the reader, while the loop rests.
func (r *reader) busy() bool {
	// in the order that an event takes
	next := r.lanes.StartAt()
	startable := r.lanes.Startable()
	inFlight, running := r.lanes.Counts()
	if r.halted() {
		return startable+running > 0 || !next.IsZero() && next.Sub(r.lanes.Receiver().AwaySince) < probeFor
	}
	return inFlight > 0 || r.behind || r.walking || r.onward
}

// refused takes in a vain try for the ownership, and reports whether to give up.
func (d *drain) refused(now time.Time) bool {
	d.refusedAt = earliest(d.refusedAt, now)
	return now.Sub(d.refusedAt) >= BusyAfter
}

// checkMarks returns an error once the settler has had a failure for long.
func (d *drain) checkMarks(failure string, now time.Time) error {
	if failure == "" {
		d.failingAt = time.Time{}
	} else if d.failingAt = earliest(d.failingAt, now); now.Sub(d.failingAt) > refusalPatience {
		return fmt.Errorf("delivered events cannot be marked: %s", failure)
	}
	return nil
}

// outcome returns the result, after the run.
func (d *drain) outcome() Drained {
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
