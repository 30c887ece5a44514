// Package measure implements the workloads that `go test -bench` and `outbox bench` run.
// bench/doc.go explains each figure that they report. The package uses these terms:
//
//   - A floor is a baseline: a minimal program with the same effect as the outbox. The two
//     alternate within one run, so their ratio is comparable between machines.
//   - An arm is one side of such a comparison.
//   - A slice is one turn of an arm.
//   - A trial is one run of a workload, and its budget is the time that it spends measuring.
//   - An event is settled once the worker has written its outcome to the database.
package measure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// workerSessions is the maximum number of sessions for a worker, its floor and the measuring
	// code together.
	workerSessions = 24
	// steadyPublishers is the number of publishing sessions in the Latency workloads.
	steadyPublishers = 8
)

// Workload is one measurement.
type Workload struct {
	// Name is the benchmark's name, such as Publish/sessions=16.
	Name string
	// Budget is how long the benchmark measures, excluding setup.
	Budget time.Duration
	// Share is the workload's weight when `outbox bench` divides its time. If it is 0, that command
	// skips the workload.
	Share float64

	note       string // see Result.Note
	publishers int    // the number of publishing sessions, if above steadyPublishers
	run        func(context.Context, *trial) ([]Figure, error)
}

// Plan returns the workloads that take no parameters, in the order in which they run.
func Plan() []Workload {
	const second = time.Second
	plan := []Workload{
		{Name: "Latency/idle", Budget: 8 * second, Share: 3, run: latency{}.run},
		{Name: "Latency/steady=100", Budget: 20 * second, Share: 3, run: latency{rate: 100}.run},
		{Name: "Latency/steady=1000", Budget: 20 * second, Share: 3, run: latency{rate: 1000}.run},
		{Name: "Latency/steady=3000", Budget: 20 * second, Share: 3, run: latency{rate: 3000}.run},

		drain{bytes: 20, aggregates: 100_000, events: 10_000}.workload(10*second, 2),
		drain{bytes: 20, aggregates: 100_000, events: 100_000}.workload(30*second, 5),
		drain{bytes: 20, aggregates: 100_000, events: 1_000_000}.workload(120*second, 0),
		drain{bytes: 20, aggregates: 100, events: 100_000}.workload(30*second, 0),
		drain{bytes: 20, aggregates: 1, events: 100_000}.workload(30*second, 0),
		drain{bytes: 800, aggregates: 100_000, events: 10_000}.workload(10*second, 2),

		{Name: "Publish/sessions=1", Budget: 18 * second, Share: 3, run: publish{sessions: 1}.run},
		{Name: "Publish/sessions=16", Budget: 18 * second, Share: 3, publishers: 16, run: publish{sessions: 16}.run},
		{Name: "Publish/sessions=64", Budget: 18 * second, Share: 3, publishers: 64, run: publish{sessions: 64}.run},

		{Name: "PublishBatch/events=10", Budget: 3 * second, Share: 0.5, run: publishBatch(10).run},
		{Name: "PublishBatch/events=100", Budget: 3 * second, Share: 0.5, run: publishBatch(100).run},

		{Name: "Idle", Budget: 20 * second, Share: 3, run: idle},
		{Name: "Rest", Budget: 64 * second, run: rest},

		{Name: "Memory/compressible", Budget: 4 * second, run: memory{events: 150, repeated: 10_000_000}.run},
	}
	return append(plan, costWorkloads()...)
}

// Run runs the workload. It measures for approximately budget, excluding setup.
func (w Workload) Run(ctx context.Context, s *Server, budget time.Duration) (r Result, err error) {
	t := &trial{server: s, budget: budget}
	defer func() { err = errors.Join(err, t.end()) }()
	figures, err := w.run(ctx, t)
	if err != nil {
		return r, fmt.Errorf("measure %s: %w", w.Name, err)
	}
	return Result{Name: w.Name, Note: w.note, Figures: figures}, nil
}

// RunQuick runs the workloads of `outbox bench`, and divides budget among them by their Share.
// Before each workload it calls progress with the fraction completed, from 0 to 1.
func RunQuick(ctx context.Context, s *Server, budget time.Duration, progress func(name string, done float64)) ([]Result, error) {
	free, err := s.freeConnections(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := quickPlan(free)
	if err != nil {
		return nil, err
	}
	var all, done float64
	for _, w := range plan {
		all += w.Share
	}
	var results []Result
	for _, w := range plan {
		progress(w.Name, done/all)
		result, err := w.Run(ctx, s, time.Duration(w.Share/all*float64(budget)))
		if err != nil {
			return nil, err
		}
		results = append(results, result)
		done += w.Share
	}
	return results, nil
}

// quickPlan returns the workloads of `outbox bench` that fit into the server's free connections.
func quickPlan(free int) ([]Workload, error) {
	if least := workerSessions + steadyPublishers; free < least {
		return nil, fmt.Errorf("the server has room for %d more connections, and bench needs %d: end some, or raise max_connections", free, least)
	}
	return slices.DeleteFunc(Plan(), func(w Workload) bool {
		return w.Share == 0 || w.publishers > free-workerSessions
	}), nil
}
