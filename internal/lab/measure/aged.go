package measure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/tempdb/aged"
	"github.com/outbox/outbox/migrations"
)

// Aged returns a workload that measures an outbox in its third year of use. events is the number of
// events in its history.
func Aged(events int) Workload {
	return Workload{Name: fmt.Sprint("Aged/events=", events), Budget: 30 * time.Second, run: history{events: events, rounds: 5}.run}
}

// history implements [Aged].
type history struct {
	events int // the number of events in the fixture of package aged
	rounds int // the number of measurements from which a median is taken
}

func (h history) run(ctx context.Context, t *trial) ([]Figure, error) {
	var arms [2]*latencyArm // the old outbox, and a new one
	var dbs [2]*Database
	var err error
	for i := range arms {
		arms[i], dbs[i], err = newLatencyArm(ctx, t, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}
	}
	old := dbs[0]
	err = aged.Fill(ctx, old.pool, h.events, aged.Subscribers)
	if err == nil {
		err = old.vacuum(ctx)
	}
	if err != nil {
		return nil, err
	}
	var figures []Figure
	for _, step := range []struct {
		unit    string
		rounds  int
		groups  []string
		measure func(ctx context.Context, db *Database, group string) (time.Duration, error)
	}{
		{"upgrade-us", 1, aged.Groups, timeOnce},
		{"restart-us", h.rounds, aged.Groups, timeStart},
		{"once-us", h.rounds, aged.Groups, timeOnce},
		{"status-us", h.rounds, []string{""}, timeStatus},
	} {
		var slowest float64
		for _, group := range step.groups {
			var took stats.Durations
			for range step.rounds {
				d, err := step.measure(ctx, old, group)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", step.unit, err)
				}
				took.Add(d)
			}
			slowest = max(slowest, took.At(50))
		}
		figures = append(figures, Figure{Unit: step.unit, Value: slowest})
	}
	idle, err := compareIdle(ctx, t, arms, dbs)
	if err != nil {
		return nil, err
	}
	drained, err := h.compareDrains(ctx, t, dbs)
	if err != nil {
		return nil, err
	}
	first, err := timeStart(ctx, old, newcomer.Group)
	return append(figures, Figure{Unit: "first-us", Value: float64(first.Microseconds())}, idle, drained), err
}

// newcomer belongs to a group that is not in the fixture, so its first start can be measured.
var newcomer = aged.Subscriber{Group: "reports", Name: "daily", Type: aged.Placed}

// agedProgram returns a function that registers a group's subscribers on a worker. Only the group's
// first subscriber calls handle. That subscriber receives every event that the measurements
// publish.
func agedProgram(group string, handle func(*outbox.Event)) func(*outbox.Worker) error {
	return func(w *outbox.Worker) error {
		var errs []error
		for _, s := range append(slices.Clone(aged.Subscribers), newcomer) {
			if s.Group != group {
				continue
			}
			isFirst := len(errs) == 0
			errs = append(errs, w.Subscribe(s.Type, s.Name, outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				if isFirst {
					handle(e)
				}
				return nil
			})))
		}
		return errors.Join(errs...)
	}
}

// timeStart publishes an event, starts a group, and returns the time until the event reaches a
// handler. Before it returns, it lets the other groups catch up.
func timeStart(ctx context.Context, db *Database, group string) (time.Duration, error) {
	var id int64
	err := db.pool.QueryRow(ctx, "SELECT events.publish('order', 1, $1)", aged.Placed).Scan(&id)
	if err != nil {
		return 0, err
	}
	arrived := newArrivals()
	began := time.Now()
	w, err := startProgram(ctx, db, outbox.Config{Group: group}, agedProgram(group, func(e *outbox.Event) { arrived.add(e.ID) }))
	if err != nil {
		return 0, err
	}
	at, err := arrived.wait(ctx, id)
	err = errors.Join(err, w.stop())
	for _, other := range aged.Groups {
		if err == nil {
			_, err = timeOnce(ctx, db, other)
		}
	}
	return at.Sub(began), err
}

// timeOnce returns how long `outbox run --once` takes for a group, with new connections.
func timeOnce(ctx context.Context, db *Database, group string) (time.Duration, error) {
	began := time.Now()
	w, err := newProgram(ctx, db, outbox.Config{Group: group}, agedProgram(group, func(*outbox.Event) {}))
	if err != nil {
		return 0, err
	}
	defer w.pool.Close()
	_, err = w.Drain(ctx)
	return time.Since(began), err
}

// timeStatus returns how long `outbox status` takes, with a new connection.
func timeStatus(ctx context.Context, db *Database, _ string) (time.Duration, error) {
	db.pool.Reset()
	began := time.Now()
	_, err := status.Look(ctx, db.pool)
	return time.Since(began), err
}

// agedWorkers are the workers of all groups of the fixture.
type agedWorkers []*worker

func startAgedWorkers(ctx context.Context, db *Database, handle func(group int, e *outbox.Event)) (agedWorkers, error) {
	var all agedWorkers
	for i, group := range aged.Groups {
		w, err := startProgram(ctx, db, outbox.Config{Group: group}, agedProgram(group, func(e *outbox.Event) { handle(i, e) }))
		if err != nil {
			return nil, errors.Join(err, all.stop())
		}
		all = append(all, w)
	}
	return all, nil
}

func (all agedWorkers) each(do func(*worker) error) error {
	var errs []error
	for _, w := range all {
		errs = append(errs, do(w))
	}
	return errors.Join(errs...)
}

func (all agedWorkers) stop() error { return all.each((*worker).stop) }

func (all agedWorkers) awaitSettled(ctx context.Context) error {
	return all.each(func(w *worker) error { return w.waitUntil(ctx, w.settled) })
}

// compareIdle compares the latency of single events in two outboxes, with all groups running.
func compareIdle(ctx context.Context, t *trial, arms [2]*latencyArm, dbs [2]*Database) (f Figure, err error) {
	for i, a := range arms {
		a.others = []*arrivals{newArrivals(), newArrivals()}
		arrived := append([]*arrivals{a.arrivals}, a.others...)
		workers, startErr := startAgedWorkers(ctx, dbs[i], func(group int, e *outbox.Event) { arrived[group].add(e.ID) })
		if startErr != nil {
			return f, startErr
		}
		defer func() { err = errors.Join(err, workers.stop()) }()
		err = workers.each(func(w *worker) error { return w.waitReady(ctx) })
		if err != nil {
			return f, err
		}
		a.settled = workers.awaitSettled
	}
	err = oneByOne(ctx, t.budget, arms[:]...)
	return Compare("p50-us", arms[0].fromCommit.At(50), arms[1].fromCommit.At(50)), err
}

// compareDrains compares the rates at which all groups drain a backlog in two outboxes.
func (h history) compareDrains(ctx context.Context, t *trial, dbs [2]*Database) (Figure, error) {
	events := min(h.events, 100_000)
	var rates [2][]float64
	for range h.rounds {
		for _, i := range t.server.nextOrder() {
			took, err := timeDrain(ctx, dbs[i], events)
			if err != nil {
				return Figure{}, err
			}
			rates[i] = append(rates[i], ratio(float64(events), took.Seconds()))
		}
	}
	return Compare("events/s", stats.Median(rates[0]), stats.Median(rates[1])), nil
}

// timeDrain inserts a backlog. It returns the time from the first delivery until all groups have
// settled the backlog, that is, written the outcome of every event.
func timeDrain(ctx context.Context, db *Database, events int) (time.Duration, error) {
	_, err := db.preload(ctx, drain{bytes: 20, aggregates: 100_000, events: events}, 0)
	if err != nil {
		return 0, err
	}
	var calls tally
	workers, err := startAgedWorkers(ctx, db, func(_ int, e *outbox.Event) {
		_ = calls.Handle(ctx, e) // never fails
	})
	if err != nil {
		return 0, err
	}
	err = workers[0].waitUntil(ctx, func() bool { return calls.handled.Load() >= int64(len(workers)*events) })
	if err != nil {
		return 0, errors.Join(err, workers.stop())
	}
	err = workers.awaitSettled(ctx)
	took := time.Since(*calls.began.Load())
	err = errors.Join(err, workers.stop())

	// Finish any remaining work, so that it does not slow down the next round.
	for _, group := range aged.Groups {
		if err == nil {
			_, err = timeOnce(ctx, db, group)
		}
	}
	return took, err
}
