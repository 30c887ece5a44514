package outbox

import (
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/history"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/callback"
	"github.com/outbox/outbox/poller"
)

// Observer holds the callbacks through which a worker reports metrics and dead letters. All of them
// are optional. The worker calls them synchronously and from many goroutines, so they must be safe
// for concurrent use and return quickly. Package metrics provides an Observer for Prometheus.
//
// If a callback panics, the worker logs observer_panicked and continues. A callback must not end
// the worker's goroutine with runtime.Goexit, as testing.T.Fatal does.
type Observer struct {
	// Attached is called by [NewWorker] with the new worker.
	Attached func(*Worker)
	// Called is called after each call of a handler, and for each event without a subscriber.
	Called func(Call)
	// Fetched is called after each fetch of new events.
	Fetched func(rows int, took time.Duration)
	// Settled is called after each write of outcomes to the database.
	Settled func(SettledBatch)
	// Sampled is called with the backlog of the worker's group, or with the error from counting it.
	// Only the group's leader counts the backlog (see [Health.Keeper]). Subscribers of a named
	// group appear as GROUP/NAME.
	Sampled func(Backlog, error)
	// SampleInterval is how often the backlog is counted. Defaults to 15 seconds.
	SampleInterval time.Duration
	// DeadLettered is called after this worker has recorded an event as a dead letter. It is called
	// once for each subscriber that gave up, and again if an operator's retry fails. The worker
	// writes no outcomes during the call, so make any network call from another goroutine.
	//
	// A shutdown writes its outcomes regardless, and waits for the calls only until the end of
	// [Config.ShutdownGrace]. It then skips the remaining calls, and leaves a running one behind.
	//
	// An event whose only subscriber belongs to a standby, as in a rolling deploy, is not reported
	// here or to Called, and [SettledBatch] does not count it as dead.
	//
	// A crash or a lost connection can skip the call. The view events.outbox_failures is the
	// durable record, and also has the dead letters that were created by an operator, or by
	// adopting an existing outbox table.
	DeadLettered func(DeadLetter)
}

// guarded returns a copy of o whose callbacks recover from panics.
func (o Observer) guarded(log zerolog.Logger) Observer {
	o.Attached = callback.Guard(log, "Attached", o.Attached)
	o.Called = callback.Guard(log, "Called", o.Called)
	o.Fetched = callback.Guard2(log, "Fetched", o.Fetched)
	o.Settled = callback.Guard(log, "Settled", o.Settled)
	o.Sampled = callback.Guard2(log, "Sampled", o.Sampled)
	o.DeadLettered = callback.Guard(log, "DeadLettered", o.DeadLettered)
	return o
}

// DeadLetter describes a delivery that has failed permanently.
type DeadLetter struct {
	// Event can be kept, but must not be modified. It has no data and no metadata if its row is
	// unreadable. They can also be absent if the subscriber does not subscribe to its type.
	Event *Event
	// Subscriber is the subscriber's name, without the group. It is empty if the event's type has
	// no subscriber.
	Subscriber string
	// Error is the text of the last attempt's error.
	Error string
}

// Call describes a finished handler call.
type Call struct {
	Event *Event
	// Subscriber is empty for [ResultNoHandler].
	Subscriber string
	Result     Result
	Took       time.Duration
	// Error is the text of the handler's error, or empty after a success.
	Error string
	// Free is true if the handler's error exempts the attempt from [Config.MaxAttempts], as
	// [Unavailable] and [RetryAfter] do. It is false after a plain network error, even if the
	// worker then decides not to count the attempt.
	Free bool
}

// Result classifies how a handler call ended.
type Result = dispatch.Result

// The results of a [Call].
const (
	// ResultDelivered means that the handler returned nil.
	ResultDelivered = dispatch.ResultDelivered
	// ResultFailed means that the handler failed with an error that can be retried.
	ResultFailed = dispatch.ResultFailed
	// ResultPermanent means that the handler returned a [Permanent] or [Undeliverable] error.
	ResultPermanent = dispatch.ResultPermanent
	// ResultInterrupted means that a shutdown interrupted the call. The attempt does not count.
	ResultInterrupted = dispatch.ResultInterrupted
	// ResultNoHandler means that the event's type has no subscriber.
	ResultNoHandler = dispatch.ResultNoHandler
)

// SettledBatch describes one write of outcomes to the database. It counts the events that were
// marked as published, scheduled for a retry, or made dead letters. If Err is set, the write failed
// and the worker retries the whole batch.
type SettledBatch struct {
	Published, Retried, Dead int
	Took                     time.Duration
	Err                      error
}

// Backlog counts the events that subscribers have not received yet. See [admin.Backlog].
type Backlog = admin.Backlog

// SubscriberBacklog describes the lag of one subscriber. See [admin.SubscriberBacklog].
type SubscriberBacklog = admin.SubscriberBacklog

// Scheduled counts the events that are scheduled for later. See [admin.Scheduled].
type Scheduled = admin.Scheduled

// Number is a count that may have been capped at a limit. See [admin.Number].
type Number = admin.Number

// GroupPresence reports whether a group's workers are running. See [admin.GroupPresence].
type GroupPresence = admin.GroupPresence

// recordCall reports a finished handler call to the history recorder and the observer.
func (w *Worker) recordCall(c dispatch.Call) {
	if r := w.recorder.Load(); r != nil {
		r.Called(c)
	}
	if c.Result == ResultDelivered {
		w.drains.RecordDelivery(c.Subscriber)
	}
	if w.cfg.Observer.Called != nil {
		w.cfg.Observer.Called(Call(c))
	}
}

// recordFailure adds a failed attempt to its event's history.
func (w *Worker) recordFailure(f dispatch.Failure) {
	if r := w.recorder.Load(); r != nil {
		r.Failed(f)
	}
}

// recordSettled reports a write of outcomes to the history recorder and the observer.
func (w *Worker) recordSettled(b poller.Batch) {
	if r := w.recorder.Load(); r != nil && b.Err == nil {
		r.Published(b.Published)
	}
	if w.cfg.Observer.Settled != nil {
		w.cfg.Observer.Settled(SettledBatch(b))
	}
}

func (w *Worker) pollerObserver() poller.Observer {
	o := poller.Observer{Fetched: w.cfg.Observer.Fetched, Settled: w.recordSettled}
	if report := w.cfg.Observer.DeadLettered; report != nil {
		o.DeadLettered = func(e *Event, subscriber, reason string) {
			report(DeadLetter{Event: e, Subscriber: subscriber, Error: reason})
		}
	}
	return o
}

// newRecorder returns the recorder that stores the delivery history for the CLI and the console.
func (w *Worker) newRecorder(db *database, p *poller.Poller) *history.Recorder {
	subscribers := w.dispatcher.Subscribers()
	return history.New(history.Config{
		DB:        pgsession.Statements(db.Pool),
		Group:     w.cfg.Group,
		Ahead:     w.clock.Offset,
		Schedules: w.dispatcher.Schedules(),
		Leads:     p.Keeper,
		Log:       w.cfg.Log,
		Away: func() map[string]history.Away {
			away := make(map[string]history.Away)
			stats := p.Stats()
			for _, r := range stats.Receivers {
				if !r.AwaySince.IsZero() {
					away[r.Subscriber] = history.Away{Since: r.AwaySince.Add(w.clock.Offset())}
				}
			}
			for _, pause := range stats.Pauses {
				away[pause.Subscriber] = history.Away{Since: pause.Since.Add(w.clock.Offset()), Paused: true}
			}
			return away
		},
		Audience: func(eventType string) (names []string) {
			for _, i := range w.dispatcher.Audience(eventType) {
				names = append(names, subscribers[i])
			}
			return names
		},
	})
}

// DefaultSampleInterval is the default of [Observer.SampleInterval].
const DefaultSampleInterval = 15 * time.Second

// SampleInterval returns [Observer.SampleInterval], or its default if it was not set.
func (w *Worker) SampleInterval() time.Duration { return w.cfg.Observer.SampleInterval }
