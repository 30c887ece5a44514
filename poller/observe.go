package poller

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/poller/internal/schedule"
	"github.com/outbox/outbox/poller/internal/settle"
)

// Observer has functions that are told what a poller has done. Those that are nil are not called.
// They are called on the poller's own goroutines, so they must return at once.
type Observer struct {
	// Fetched is called after each fetch of new events, with how many rows came and how long it
	// took.
	Fetched func(rows int, took time.Duration)
	// Settled is called after each write of outcomes.
	Settled func(Batch)
}

// writes returns Settled for the settler and the stamper, which take turns at it.
func (o Observer) writes() func(settle.Written) {
	var mu sync.Mutex
	return func(w settle.Written) {
		if o.Settled != nil {
			mu.Lock()
			defer mu.Unlock()
			o.Settled(Batch(w))
		}
	}
}

// Batch is one write of outcomes. After an Err all of it is written again.
type Batch struct {
	Published, Retried, Dead int
	Took                     time.Duration
	Err                      error
}

// Wakes counts what had the owner look for events, by kind.
type Wakes struct {
	Notifications int64 // of the trigger; and after each LISTEN, for what was committed before it
	Calls         int64 // of Wake, by an embedding service
	Gates         int64 // the gate was closed, or lost its session: what was committed in silence
	Looks         int64 // publishers do not notify, since the worker is awake
	Polls         int64 // of the fallback
	Retries       int64 // the time of an event in retry
	Redrives      int64 // somebody made dead letters due
}

// wakes is [Wakes], counted.
type wakes struct{ notifications, calls, gates, looks, polls, retries, redrives atomic.Int64 }

// count counts a fetch that a timer has caused.
func (w *wakes) count(why schedule.Reason) {
	switch why {
	case schedule.ForPoll:
		w.polls.Add(1)
	case schedule.ForLook:
		w.looks.Add(1)
	}
}

func (w *wakes) counts() Wakes {
	return Wakes{
		Notifications: w.notifications.Load(), Calls: w.calls.Load(), Gates: w.gates.Load(), Looks: w.looks.Load(),
		Polls: w.polls.Load(), Retries: w.retries.Load(), Redrives: w.redrives.Load(),
	}
}
