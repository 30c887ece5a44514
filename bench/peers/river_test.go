package peers

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// riverSettings holds the settings that affect River's speed.
type riverSettings struct {
	fetchCooldown, fetchPollInterval time.Duration // 0: the default
	maxWorkers                       int
	connections                      int32 // the pool size; 0: the default
}

var (
	// riverDefaults sets only the number of workers, which has no default. The value is from the
	// first example at https://riverqueue.com/docs. The default cooldown is 100 ms, and the poll
	// interval is 1 s: https://pkg.go.dev/github.com/riverqueue/river#Config.
	riverDefaults = riverSettings{maxWorkers: 100}

	// riverTuned are the settings with which River's authors measure it:
	// https://riverqueue.com/docs/benchmarks says 2,000 workers, and the program behind that page,
	// cmd/river/riverbench/river_bench.go in River's repository, sets the cooldown ("throughput is
	// limited by this value") and the poll interval. The connections leave room for the two to five
	// that https://riverqueue.com/docs/pgbouncer counts.
	riverTuned = riverSettings{
		fetchCooldown:     2 * time.Millisecond,
		fetchPollInterval: 20 * time.Millisecond,
		maxWorkers:        2000,
		connections:       8,
	}
)

// riverArgs is a tiny event as a job.
type riverArgs struct {
	Data string `json:"data"`
}

func (riverArgs) Kind() string { return "order_placed" }

// riverOrder is an order as a job. Each event type is a kind. River writes and reads one type.
type riverOrder struct {
	placedOrder
	eventType int
}

func (o riverOrder) Kind() string { return numbered("order", o.eventType) }

// riverSystem inserts and works jobs with one client, as River's own benchmark does. River has no
// groups, so each group is a queue that gets its own job for every event.
type riverSystem struct {
	setup
	pool   *pgxpool.Pool
	client *river.Client[pgx.Tx]
	handle handler
	slots  chan struct{} // limits transactional handlers to as many connections as TypedTx uses
}

func (s *riverSystem) workTiny(_ context.Context, job *river.Job[riverArgs]) error {
	n, err := strconv.Atoi(job.Args.Data)
	if err == nil {
		s.handle(n)
	}
	return err
}

func (s *riverSystem) workOrder(ctx context.Context, job *river.Job[riverOrder]) (err error) {
	if s.work == transactional {
		s.slots <- struct{}{}
		err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, insertEffect, job.Args.N)
			if err == nil {
				_, err = river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
			}
			return err
		})
		<-s.slots
	}
	if err == nil {
		s.handle(job.Args.N)
	}
	return err
}

func (s riverSettings) open(ctx context.Context, at setup) (system, error) {
	if at.work == transactional {
		s.connections = at.poolSize
	}
	pool, err := at.newPool(ctx, s.connections)
	if err != nil {
		return nil, err
	}
	system := &riverSystem{setup: at, pool: pool, slots: make(chan struct{}, at.poolSize/2)}
	system.client, err = s.newClient(system)
	if err == nil && !at.migrated {
		err = system.migrate(ctx)
	}
	if err != nil {
		pool.Close()
		return nil, err
	}
	return system, nil
}

func (s *riverSystem) migrate(ctx context.Context) error {
	migrator, err := rivermigrate.New(riverpgxv5.New(s.pool), nil)
	if err == nil {
		_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	}
	return err
}

func (s riverSettings) newClient(system *riverSystem) (*river.Client[pgx.Tx], error) {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(system.workTiny))
	for i := range system.types {
		work := system.workOrder
		if system.service != nil {
			work = func(ctx context.Context, _ *river.Job[riverOrder]) error { return system.service.call(ctx, i) }
		}
		river.AddWorkerArgs(workers, riverOrder{eventType: i}, river.WorkFunc(work))
	}
	queues := map[string]river.QueueConfig{}
	for _, group := range system.groups {
		queues[cmp.Or(group, river.QueueDefault)] = river.QueueConfig{MaxWorkers: s.maxWorkers}
	}
	return river.NewClient(riverpgxv5.New(system.pool), &river.Config{
		FetchCooldown:     s.fetchCooldown,
		FetchPollInterval: s.fetchPollInterval,
		Queues:            queues,
		Workers:           workers,
		// By default River logs to standard output, which would mix with the results.
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
}

func (s *riverSystem) close() { s.pool.Close() }

func (s *riverSystem) publish(ctx context.Context, tx pgx.Tx, n int) error {
	_, err := s.client.InsertManyTx(ctx, tx, s.jobs(n))
	return err
}

// publishMany uses COPY: https://riverqueue.com/docs/batch-job-insertion, "An even faster variant".
func (s *riverSystem) publishMany(ctx context.Context, tx pgx.Tx, events []int) error {
	_, err := s.client.InsertManyFastTx(ctx, tx, s.jobs(events...))
	return err
}

func (s *riverSystem) start(ctx context.Context, handle handler) (stop func() error, err error) {
	s.handle = handle
	if err := s.client.Start(ctx); err != nil {
		return nil, err
	}
	return func() error { return s.client.Stop(ctx) }, nil
}

// anyPending lists the states explicitly, so that the query can use River's fetch index.
func (s *riverSystem) anyPending() string {
	return `SELECT EXISTS (SELECT FROM river_job
		WHERE state IN ('available', 'pending', 'retryable', 'running', 'scheduled', 'cancelled', 'discarded'))`
}

// jobs returns the jobs of each event, for each group.
func (s *riverSystem) jobs(events ...int) (jobs []river.InsertManyParams) {
	for _, n := range events {
		for _, args := range s.argsOf(n) {
			for _, group := range s.groups {
				jobs = append(jobs, river.InsertManyParams{Args: args, InsertOpts: &river.InsertOpts{Queue: group}})
			}
		}
	}
	return jobs
}

// argsOf returns a job's arguments for each subscriber of event n.
func (s *riverSystem) argsOf(n int) (all []river.JobArgs) {
	if s.work == tiny {
		return []river.JobArgs{riverArgs{tinyData(n)}}
	}
	if !s.fanOut {
		return []river.JobArgs{riverOrder{newOrder(n), s.typeOf(n)}}
	}
	for subscriber := range s.types {
		all = append(all, riverOrder{newOrder(n), subscriber})
	}
	return all
}
