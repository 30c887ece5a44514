package health

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/poller"
)

// Drains keeps what a worker has learned in its drains. Each drain has a new poller, and between
// two drains there is none. Without this memory, a rest would look like an outage of the worker,
// and would hide the outage of a receiver. The zero value is ready to use.
type Drains struct {
	nextBy atomic.Pointer[time.Time]
	away   sync.Map // subscriber → poller.Receiver
}

// NextBy returns the deadline for the next drain, or zero if there is none.
func (d *Drains) NextBy() time.Time {
	if by := d.nextBy.Load(); by != nil {
		return *by
	}
	return time.Time{}
}

// RecordCompletion records a completed drain. latestError returns a subscriber's last error in that
// drain, and whether it had one.
func (d *Drains) RecordCompletion(nextWithin time.Duration, result poller.Drained, latestError func(string) (string, bool)) {
	now := time.Now()
	if nextWithin > 0 {
		d.nextBy.Store(new(now.Add(nextWithin)))
	}
	// A drain in which no retry was due proves nothing about a receiver, unless no event waits.
	if result.NextDue.IsZero() {
		d.away.Clear()
		return
	}
	for _, name := range result.Waiting {
		if reason, failed := latestError(name); failed {
			d.away.LoadOrStore(name, poller.Receiver{Subscriber: name, AwaySince: now, Reason: reason})
		}
	}
}

// RecordFailure ends the deadline, because the worker cannot expect its next drain to succeed.
func (d *Drains) RecordFailure() { d.nextBy.Store(nil) }

// RecordDelivery records that a subscriber's receiver has accepted an event.
func (d *Drains) RecordDelivery(subscriber string) { d.away.Delete(subscriber) }

// Forget forgets all drains, for a worker that runs permanently from now on.
func (d *Drains) Forget() {
	d.nextBy.Store(nil)
	d.away.Clear()
}

// WithOutages returns receivers, with the outages that earlier drains have left behind.
func (d *Drains) WithOutages(receivers []poller.Receiver) []poller.Receiver {
	for _, value := range d.away.Range {
		away := value.(poller.Receiver)
		i := slices.IndexFunc(receivers, func(r poller.Receiver) bool { return r.Subscriber == away.Subscriber })
		switch {
		case i < 0:
			receivers = append(receivers, away)
		case receivers[i].AwaySince.IsZero():
			receivers[i].AwaySince = away.AwaySince
			receivers[i].Reason = away.Reason
		}
	}
	return receivers
}
