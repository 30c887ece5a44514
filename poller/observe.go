package poller

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/settle"
)

// Observer holds optional callbacks for metrics. They run on the poller's own goroutines, so they
// must not block.
type Observer struct {
	// Fetched is called after each fetch of new events, with its row count and duration.
	Fetched func(rows int, took time.Duration)
	// Settled is called after each write of outcomes.
	Settled func(Batch)
	// DeadLettered is called after the commit that has made an event a dead letter. subscriber is
	// empty if the event's type has none. e has no data if its payload was not read or not decoded.
	// A shutdown waits for these calls only until the end of [Config.ShutdownGrace].
	DeadLettered func(e *event.Event, subscriber, reason string)
}

// writeCallback adapts Settled for the settler, which writes outcomes, and the stamper, which sets
// published_at. They run on different goroutines, so the returned function serialises their calls.
func (o Observer) writeCallback() func(Batch) {
	var mu sync.Mutex
	return func(w Batch) {
		if o.Settled != nil {
			mu.Lock()
			defer mu.Unlock()
			o.Settled(w)
		}
	}
}

// Batch describes one write of outcomes. If Err is not nil, the whole batch is written again.
type Batch = settle.Written

// Wakes counts how often the worker was prompted to check for events, by cause.
type Wakes struct {
	// Notifications counts NOTIFY messages from the insert trigger. Each LISTEN adds one, to cover
	// the events that were committed before it.
	Notifications int64
	// Calls counts calls to [Poller.Wake] by the embedding service.
	Calls int64
	// Gates counts how often the gate, the lock that makes publishers notify, closed or lost its
	// session. Events may have been committed without a notification just before. See [gate.Gate].
	Gates int64
	// Looks counts the polls made while publishers are not required to notify.
	Looks int64
	// Polls counts the fallback polls, which guard against lost notifications.
	Polls int64
	// Retries counts the scans that found due retries.
	Retries int64
	// Redrives counts how often events were made due from outside. See [Poller.Redriven].
	Redrives int64
}

// wakeCounters holds the live counters behind [Wakes].
type wakeCounters struct {
	notifications, calls, gates atomic.Int64
	activePolls, fallbackPolls  atomic.Int64
	retries, redrives           atomic.Int64
}

// countPoll counts a fetch if a poll timer caused it.
func (w *wakeCounters) countPoll(why readplan.Reason) {
	switch why {
	case readplan.ForFallbackPoll:
		w.fallbackPolls.Add(1)
	case readplan.ForActivePoll:
		w.activePolls.Add(1)
	}
}

func (w *wakeCounters) snapshot() Wakes {
	return Wakes{
		Notifications: w.notifications.Load(),
		Calls:         w.calls.Load(),
		Gates:         w.gates.Load(),
		Looks:         w.activePolls.Load(),
		Polls:         w.fallbackPolls.Load(),
		Retries:       w.retries.Load(),
		Redrives:      w.redrives.Load(),
	}
}
