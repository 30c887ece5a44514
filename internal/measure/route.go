package measure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

// Route is a sink and the broker behind it.
type Route struct {
	Sink outbox.Handler
	// Direct sends the given number of messages as fast as the broker's client can, without a
	// database.
	Direct func(ctx context.Context, messages int) error
	Close  func()
}

// Opener starts a broker with simulated network latency, and connects a sink to it.
type Opener func() (*Route, error)

// DrainTo returns a workload that measures how fast a worker drains a backlog into a broker. The
// floor is the rate at which the CPU time of two programs would saturate all cores: the worker
// without a sink, and the broker's client without a worker.
func DrainTo(name string, open Opener) Workload {
	d := drain{bytes: 300, aggregates: 1000, events: 30_000}
	return Workload{Name: "Brokers/" + name, Budget: 10 * time.Second, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		route, err := open()
		if err != nil {
			return nil, err
		}
		t.atEnd(func() error { route.Close(); return nil })
		db, err := t.database(ctx, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}

		// A small warm-up opens the connections and creates the topics.
		few := d
		few.events = 200
		_, _, err = few.once(ctx, db, route.drain, 0)
		err = errors.Join(err, route.Direct(ctx, few.events))
		if err != nil {
			return nil, fmt.Errorf("warm up: %w", err)
		}
		return d.compare(ctx, t, db, route.drain, route.floor, 0)
	}}
}

// drain is a [drainer] that delivers the backlog to r.Sink.
func (r *Route) drain(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
	s := &countingSink{sink: r.Sink}
	if batches, ok := r.Sink.(outbox.BatchHandler); ok {
		return s.drain(ctx, db, countingBatchSink{s, batches}, events, limit)
	}
	return s.drain(ctx, db, s, events, limit)
}

// floor is a [drainer] that runs a worker without a sink, and then the broker's client. It returns
// the machine's busy time instead of the elapsed time.
func (r *Route) floor(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
	before := machineTime()
	_, err := drainByWorker(ctx, db, events, limit)
	if err != nil {
		return 0, err
	}
	err = r.Direct(ctx, events)
	if err != nil {
		return 0, fmt.Errorf("send without a worker: %w", err)
	}
	return machineTime() - before, nil
}

// countingSink wraps a sink and counts its successful deliveries.
type countingSink struct {
	tally
	sink outbox.Handler
}

func (c *countingSink) Handle(ctx context.Context, e *outbox.Event) error {
	c.begin()
	err := c.sink.Handle(ctx, e)
	if err == nil {
		c.handled.Add(1)
	}
	return err
}

// countingBatchSink is a countingSink for a sink that accepts batches.
type countingBatchSink struct {
	*countingSink
	batches outbox.BatchHandler
}

func (c countingBatchSink) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	c.begin()
	err := c.batches.HandleBatch(ctx, events)
	switch some, partly := errors.AsType[*outbox.BatchError](err); {
	case err == nil:
		c.handled.Add(int64(len(events)))
	case partly:
		for i := range events {
			if some.Of(i) == nil {
				c.handled.Add(1)
			}
		}
	}
	return err
}
