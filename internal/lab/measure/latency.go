package measure

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/migrations"
)

// warmUp is how many single events are published before the measurement.
const warmUp = 50

// latency measures the time from a publisher to the handler.
type latency struct {
	// rate is the number of events to publish per second. If it is 0, each event is published only
	// after the previous one is settled.
	rate float64
}

// latencyArm is one side of the comparison: the worker or its floor.
type latencyArm struct {
	publishers []*pgx.Conn
	arrivals   *arrivals
	others     []*arrivals                 // the arrivals of any additional groups
	settled    func(context.Context) error // waits until all delivered events are settled
	worker     *worker                     // nil for the floor, which may miss events

	fromDue    *stats.Durations // latencies from the time at which each event was due
	fromBegin  *stats.Durations // latencies of single events, from before their transactions
	fromCommit *stats.Durations // latencies from the acknowledgement of each commit
	unsent     int              // events skipped because the publishers fell too far behind
	missed     int              // committed events that never arrived
}

// reset discards the samples collected so far.
func (a *latencyArm) reset() {
	a.fromDue = &stats.Durations{}
	a.fromBegin = &stats.Durations{}
	a.fromCommit = &stats.Durations{}
	a.unsent = 0
	a.missed = 0
}

func (l latency) run(ctx context.Context, t *trial) ([]Figure, error) {
	worker, _, err := startWorkerArm(ctx, t)
	if err != nil {
		return nil, err
	}
	floor, err := startFloorArm(ctx, t)
	if err != nil {
		return nil, err
	}
	if l.rate == 0 {
		err = oneByOne(ctx, t.budget, worker, floor)
		return append(
			percentiles(worker.fromCommit, floor.fromCommit),
			Figure{Unit: "commit-p50-us", Value: worker.fromCommit.At(50)},
			Figure{Unit: "transaction-p50-us", Value: worker.fromBegin.At(50)},
		), err
	}
	if err := l.steady(ctx, t.budget, worker, floor); err != nil {
		return nil, err
	}
	return append(
		percentiles(worker.fromDue, floor.fromDue),
		Figure{Unit: "unsent", Value: float64(worker.unsent), Floor: float64(floor.unsent)},
		Figure{Unit: "missed", Floor: float64(floor.missed), Detail: true},
		Figure{Unit: "commit-p50-us", Value: worker.fromCommit.At(50)},
		Figure{Unit: "commit-p99-us", Value: worker.fromCommit.At(99), Detail: true},
		Figure{Unit: "transaction-p50-us", Value: worker.fromDue.At(50)},
	), nil
}

// startWorkerArm starts a worker with the default configuration, in a new database.
func startWorkerArm(ctx context.Context, t *trial) (*latencyArm, *Database, error) {
	a, db, err := newLatencyArm(ctx, t, migrations.NotifyGated)
	if err != nil {
		return nil, nil, err
	}
	return a, db, a.start(ctx, t, db, outbox.Config{})
}

// start starts the arm's worker.
func (a *latencyArm) start(ctx context.Context, t *trial, db *Database, c outbox.Config) error {
	w, err := t.worker(ctx, db, outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		a.arrivals.add(e.ID)
		return nil
	}), c)
	a.worker = w
	a.settled = func(ctx context.Context) error { return w.waitUntil(ctx, w.settled) }
	return err
}

// startFloorArm starts a session that only reads new events. Like the worker, it waits for NOTIFY.
func startFloorArm(ctx context.Context, t *trial) (*latencyArm, error) {
	a, db, err := newLatencyArm(ctx, t, migrations.NotifyAlways)
	if err != nil {
		return nil, err
	}
	conns, err := t.connect(ctx, db, 1)
	if err != nil {
		return nil, err
	}
	_, err = conns[0].Exec(ctx, "LISTEN "+pgnames.WakeChannel)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	go func() {
		err := fetchNew(running, conns[0], a.arrivals)
		if running.Err() != nil {
			err = nil
		}
		ended <- err
	}()
	t.atEnd(func() error {
		cancel()
		return <-ended
	})
	return a, nil
}

// newLatencyArm creates an arm's database and connects its publishers.
func newLatencyArm(ctx context.Context, t *trial, mode migrations.NotifyMode) (*latencyArm, *Database, error) {
	db, err := t.database(ctx, mode)
	if err != nil {
		return nil, nil, err
	}
	a := &latencyArm{
		arrivals: newArrivals(),
		settled:  func(context.Context) error { return nil },
	}
	a.reset()
	a.publishers, err = t.connect(ctx, db, steadyPublishers)
	if err != nil {
		return nil, nil, err
	}
	return a, db, prepare(ctx, a.publishers, publishSmall)
}

// oneByOne publishes single events to each arm in turn, and measures from commit to handler.
func oneByOne(ctx context.Context, budget time.Duration, arms ...*latencyArm) error {
	for range warmUp {
		if err := publishToEach(ctx, arms); err != nil {
			return err
		}
	}
	for _, a := range arms {
		a.reset()
	}
	began := time.Now()
	for {
		err := publishToEach(ctx, arms)
		if err != nil || time.Since(began) >= budget {
			return err
		}
	}
}

func publishToEach(ctx context.Context, arms []*latencyArm) error {
	for _, a := range arms {
		if err := a.publishAndWait(ctx); err != nil {
			return err
		}
		// Jitter keeps the events from synchronizing with one of the worker's timers.
		precise.Sleep(time.Millisecond + rand.N(2*time.Millisecond))
	}
	return nil
}

// publishAndWait publishes an event, and returns when it is settled.
func (a *latencyArm) publishAndWait(ctx context.Context) error {
	began := time.Now()
	event, err := publishOne(ctx, a.publishers[0])
	if err != nil {
		return err
	}
	for _, group := range append([]*arrivals{a.arrivals}, a.others...) {
		arrived, err := group.wait(ctx, event.id)
		if err != nil {
			return err
		}
		a.fromBegin.Add(arrived.Sub(began))
		a.fromCommit.Add(arrived.Sub(event.acked))
	}
	return a.settled(ctx)
}

// steady publishes at l.rate to the two arms in turn: first for a warm-up, and then in several
// measured rounds. The arms share the budget equally.
func (l latency) steady(ctx context.Context, budget time.Duration, arms ...*latencyArm) error {
	const rounds = 3
	perArm := budget / 2
	warmUpTime := perArm / 5
	roundTime := (perArm - warmUpTime) / rounds

	for _, a := range arms {
		if err := a.publishBySchedule(ctx, schedule(l.rate, warmUpTime, 0)); err != nil {
			return err
		}
		a.reset()
	}
	for round := range uint64(rounds) {
		dues := schedule(l.rate, roundTime, 1+round)
		for _, a := range arms {
			if err := a.publishBySchedule(ctx, dues); err != nil {
				return err
			}
		}
	}
	return nil
}

// publishBySchedule publishes an event at each offset in dues, and waits for the events to arrive.
// Latency is measured from the time at which an event was due, so it includes the delay of a late
// publisher.
func (a *latencyArm) publishBySchedule(ctx context.Context, dues []time.Duration) error {
	start := time.Now()
	events, err := a.publishAll(ctx, start, dues)
	if err != nil {
		return err
	}
	ended := time.Now()
	// This sentinel event commits last and has the highest id. Once it has arrived, the floor will
	// never read an earlier event.
	if err := a.publishAndWait(ctx); err != nil {
		return err
	}
	for i, event := range events {
		due := start.Add(dues[i])
		at, arrived := a.arrivals.lookup(event.id)
		if !arrived && event.id != 0 && a.worker != nil {
			at, err = a.arrivals.wait(ctx, event.id)
			if err != nil {
				return err
			}
			arrived = true
		}
		switch {
		case event.id == 0:
			a.unsent++
			a.fromDue.Add(ended.Sub(due))
		case !arrived:
			a.missed++
		default:
			a.fromDue.Add(at.Sub(due))
			a.fromCommit.Add(at.Sub(event.acked))
		}
	}
	return nil
}

// publishAll publishes each event when it is due. If the server falls too far behind, the remaining
// events are skipped, and their id is 0 in the result.
func (a *latencyArm) publishAll(ctx context.Context, start time.Time, dues []time.Duration) ([]published, error) {
	events := make([]published, len(dues)) // Each element has a single writer.
	giveUp := start.Add(2*dues[len(dues)-1] + 200*time.Millisecond)
	var next atomic.Int64
	return events, onEachConn(ctx, a.publishers, func(ctx context.Context, conn *pgx.Conn) (err error) {
		for {
			i := next.Add(1) - 1
			if i >= int64(len(dues)) || !time.Now().Before(giveUp) {
				return nil
			}
			precise.Sleep(time.Until(start.Add(dues[i])))
			events[i], err = publishOne(ctx, conn)
			if err != nil {
				return err
			}
		}
	})
}

// schedule returns the offsets at which events are due. They follow a Poisson process, like the
// events of many independent publishers. The same seed returns the same schedule.
func schedule(rate float64, length time.Duration, seed uint64) (dues []time.Duration) {
	random := rand.New(rand.NewPCG(seed, 0))
	for due := time.Duration(0); ; {
		due += time.Duration(random.ExpFloat64() / rate * float64(time.Second))
		if due >= length && len(dues) > 0 {
			return dues
		}
		dues = append(dues, due)
	}
}
