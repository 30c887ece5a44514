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
	// RoundTrip sends a trivial request to the broker and waits for the reply.
	RoundTrip func(ctx context.Context) error
	// Consume calls arrived with the id of each event that the broker delivers, until ctx is
	// canceled.
	Consume func(ctx context.Context, arrived func(id int64)) error
	Close   func()
}

// Opener starts a broker with simulated network latency, and connects a sink to it.
type Opener func() (*Route, error)

// DrainTo returns a workload that measures how fast a worker drains a backlog into a broker. The
// floor is the lower of two rates: the worker without a sink, and the broker's client without a
// worker.
func DrainTo(name string, aggregates, events int, open Opener) Workload {
	d := drain{bytes: 300, aggregates: aggregates, events: events}
	return Workload{Name: fmt.Sprintf("Brokers/%s/aggregates=%d", name, aggregates), Budget: 10 * time.Second, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		route, err := open()
		if err != nil {
			return nil, err
		}
		t.atEnd(func() error { route.Close(); return nil })
		db, err := t.database(ctx, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}
		return route.compare(ctx, t, db, d)
	}}
}

// drain is a [drainer] that delivers the backlog to r.Sink.
func (r *Route) drain(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
	s := &countingSink{sink: r.Sink}
	if batches, ok := r.Sink.(outbox.BatchHandler); ok {
		return s.drain(ctx, db, countingBatchSink{s, batches}, events, limit, nil)
	}
	return s.drain(ctx, db, s, events, limit, nil)
}

// compare measures the sink and its two floors alternately, until another round would exceed the
// budget.
func (r *Route) compare(ctx context.Context, t *trial, db *Database, d drain) ([]Figure, error) {
	// A small warm-up opens the connections and creates the topics.
	few := d
	few.events = min(d.events, 200)
	_, _, err := few.once(ctx, db, r.drain, 0)
	if err := errors.Join(err, r.Direct(ctx, few.events)); err != nil {
		return nil, fmt.Errorf("warm up: %w", err)
	}

	var spent float64 // the machineTime that the worker without a sink used in this round
	alone := func(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
		before := machineTime()
		defer func() { spent = machineTime() - before }()
		return drainByWorker(nil)(ctx, db, events, limit)
	}
	var rates [2][]float64
	var direct, cpuBoundRates []float64
	began := time.Now()
	for rounds := time.Duration(1); ; rounds++ {
		for _, i := range t.server.nextOrder() {
			arm := []drainer{r.drain, alone}[i]
			if err := db.exec(ctx, "TRUNCATE events.outbox CASCADE"); err != nil {
				return nil, err
			}
			rate, _, err := d.once(ctx, db, arm, 0)
			if err != nil {
				return nil, err
			}
			rates[i] = append(rates[i], rate)
		}
		before := machineTime()
		start := time.Now()
		if err := r.Direct(ctx, d.events); err != nil {
			return nil, fmt.Errorf("send without a worker: %w", err)
		}
		direct = append(direct, ratio(float64(d.events), time.Since(start).Seconds()))
		cpuBoundRates = append(cpuBoundRates, ratio(float64(d.events), spent+machineTime()-before))
		if took := time.Since(began); took+took/rounds > t.budget {
			break
		}
	}
	sink := Median(rates[0])
	worker := Median(rates[1])
	client := Median(direct)
	return []Figure{
		compare("events/s", sink, min(worker, client)),
		{Unit: "worker-events/s", Value: worker},
		{Unit: "client-events/s", Value: client},
		{Unit: "both-events/s", Value: ratio(1, ratio(1, worker)+ratio(1, client))},
		{Unit: "cpu-events/s", Value: Median(cpuBoundRates)},
	}, nil
}

// LatencyTo returns a workload that times single events from the acknowledgement of their commit to
// the broker's consumer. The floor is the latency to a handler plus one round trip to the broker.
func LatencyTo(name string, open Opener) Workload {
	return Workload{Name: "Brokers/" + name + "/latency", Budget: 10 * time.Second, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		route, err := open()
		if err != nil {
			return nil, err
		}
		t.atEnd(func() error { route.Close(); return nil })
		handler, _, err := latency{}.startWorker(ctx, t, nil)
		if err != nil {
			return nil, err
		}
		consumer, db, err := latency{}.newArm(ctx, t, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}
		w, err := t.worker(ctx, db, route.Sink)
		if err != nil {
			return nil, err
		}
		consumer.settled = func(ctx context.Context) error { return w.waitUntil(ctx, w.settled) }
		consuming, cancel := context.WithCancel(context.WithoutCancel(ctx))
		ended := make(chan error, 1)
		go func() { ended <- route.Consume(consuming, consumer.arrivals.add) }()
		t.atEnd(func() error { cancel(); return <-ended })
		if err := oneByOne(ctx, t.budget, consumer, handler); err != nil {
			return nil, err
		}
		var trips durations
		for range 200 {
			began := time.Now()
			if err := route.RoundTrip(ctx); err != nil {
				return nil, fmt.Errorf("ask the broker: %w", err)
			}
			trips.add(time.Since(began))
		}
		return []Figure{
			compare("p50-us", consumer.fromCommit.at(50), handler.fromCommit.at(50)+trips.at(50)),
			{Unit: "handler-p50-us", Value: handler.fromCommit.at(50)},
			{Unit: "trip-p50-us", Value: trips.at(50)},
		}, nil
	}}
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
