package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/history"
	"github.com/outbox/outbox/poller"
)

// Observer has functions that a worker calls, for metrics. Leave out those that you do not need.
// They are called from many goroutines, and the worker waits for them, so they must return at once.
// Package metrics has an Observer for Prometheus.
type Observer struct {
	// Attached is called by [NewWorker].
	Attached func(*Worker)
	// Called is called after each call of a handler.
	Called func(Call)
	// Fetched is called after each fetch of new events.
	Fetched func(rows int, took time.Duration)
	// Settled is called after each write of outcomes to the database.
	Settled func(SettledBatch)
	// Sampled gets the backlog of the worker's group, which the owner counts every SampleInterval,
	// or the error of counting it. Subscribers of a named group appear as GROUP/NAME.
	Sampled func(Backlog, error)
	// SampleInterval defaults to 15 s.
	SampleInterval time.Duration
}

// Call is one call of a handler that has ended.
type Call struct {
	Event *Event
	// Subscriber is empty for [ResultNoHandler].
	Subscriber string
	Result     Result
	Took       time.Duration
	// Error is why it failed; empty: it did not.
	Error string
	// Free says that the attempt does not count: the receiver was away, or asked for a delay.
	Free bool
}

// Result is how a call of a handler ended.
type Result = dispatch.Result

// The results of a [Call].
const (
	ResultDelivered   = dispatch.ResultDelivered   // the handler returned nil
	ResultFailed      = dispatch.ResultFailed      // it is called again with the next attempt
	ResultPermanent   = dispatch.ResultPermanent   // it is not called again for this event
	ResultInterrupted = dispatch.ResultInterrupted // by a shutdown, which uses up no attempt
	ResultNoHandler   = dispatch.ResultNoHandler   // nobody subscribes to the event's type
)

// SettledBatch is one write of outcomes to the database: how many events are now published, wait
// for a retry, or are dead letters. If Err is set, the worker writes all of it again.
type SettledBatch struct {
	Published, Retried, Dead int
	Took                     time.Duration
	Err                      error
}

// Backlog counts the events that subscribers lack: see [admin.Backlog].
type Backlog = admin.Backlog

// SubscriberBacklog is what a subscriber has yet to get: see [admin.SubscriberBacklog].
type SubscriberBacklog = admin.SubscriberBacklog

// Scheduled counts the events for later: see [admin.Scheduled].
type Scheduled = admin.Scheduled

// Number is a count that may have stopped at a bound: see [admin.Number].
type Number = admin.Number

// GroupPresence says whether a group has its workers: see [admin.GroupPresence].
type GroupPresence = admin.GroupPresence

// called tells the recorder and the observer of a call of a handler.
func (w *Worker) called(c dispatch.Call) {
	if r := w.recorder.Load(); r != nil {
		r.Called(c)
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

// settled tells the recorder and the observer of a write of outcomes.
func (w *Worker) settled(b poller.Batch) {
	if r := w.recorder.Load(); r != nil && b.Err == nil {
		r.Published(b.Published)
	}
	if w.cfg.Observer.Settled != nil {
		w.cfg.Observer.Settled(SettledBatch(b))
	}
}

// newRecorder returns what writes down what operators ask about.
func (w *Worker) newRecorder(db *database, p *poller.Poller) *history.Recorder {
	subscribers := w.dispatcher.Subscribers()
	return history.New(history.Config{
		DB: pgsession.Statements(db.pool), Group: w.cfg.Group, Ahead: w.clock.ahead, Retries: w.dispatcher.Delays(), Log: w.cfg.Log,
		Away: func() map[string]history.Away {
			away := make(map[string]history.Away)
			for _, r := range p.Stats().Receivers {
				if !r.AwaySince.IsZero() {
					away[r.Subscriber] = history.Away{Since: r.AwaySince.Add(w.clock.ahead())}
				}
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

// DefaultSampleInterval is the default of [Observer].SampleInterval.
const DefaultSampleInterval = 15 * time.Second

// sampleTimeout is how long one count may take.
const sampleTimeout = 15 * time.Second

// sampler counts the backlog for an observer while this worker is the owner.
type sampler struct {
	interval time.Duration
	owner    func() bool
	count    func(context.Context) (admin.Backlog, error)
	sampled  func(admin.Backlog, error)
}

// ownerLook is how often a sampler checks whether this worker has become the owner. The check costs
// nothing.
const ownerLook = time.Second

// run samples until ctx ends, and at once when this worker becomes the owner.
func (s *sampler) run(ctx context.Context) {
	tick := time.NewTicker(min(ownerLook, s.interval))
	defer tick.Stop()
	var next time.Time
	for {
		now := time.Now()
		if !s.owner() {
			next = now
		} else if !now.Before(next) {
			next = now.Add(s.interval)
			s.once(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (s *sampler) once(ctx context.Context) {
	counting, cancel := context.WithTimeoutCause(ctx, sampleTimeout, fmt.Errorf("it took longer than %s", sampleTimeout))
	defer cancel()
	b, err := s.count(counting)
	if ctx.Err() == nil {
		s.sampled(b, err)
	}
}

// SampleInterval is how often the worker counts the backlog for its [Observer] while it is the
// owner.
func (w *Worker) SampleInterval() time.Duration { return w.cfg.Observer.SampleInterval }

// Group returns [Config.Group].
func (w *Worker) Group() string { return w.cfg.Group }

func (w *Worker) sampler(db *database, p *poller.Poller) *sampler {
	o := w.cfg.Observer
	count := func(ctx context.Context) (b Backlog, err error) {
		err = pgsession.Within(ctx, db.pool, pgsession.Snapshot, func(tx pgx.Tx) (err error) {
			b, err = admin.CountGroupBacklog(ctx, tx, w.cfg.Group)
			return err
		})
		return b, err
	}
	return &sampler{interval: o.SampleInterval, owner: p.Keeper, count: count, sampled: o.Sampled}
}
