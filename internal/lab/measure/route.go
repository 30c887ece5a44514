package measure

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

// Route is a sink and the broker behind it.
type Route struct {
	Sink outbox.Handler
	// Direct sends the given number of messages as fast as the broker's client can, without a
	// database. Only [DrainTo] needs it.
	Direct func(ctx context.Context, messages int) error
	Close  func()
}

// Opener starts a broker with simulated network latency, and connects a sink to it.
type Opener func() (*Route, error)

var toBroker = drain{bytes: 300, aggregates: 1000, events: 30_000}

// DrainTo returns a workload that measures how fast a worker drains a backlog into a broker. The
// floor is the rate at which the CPU time of two programs would saturate all cores: the worker
// without a sink, and the broker's client without a worker.
func DrainTo(name string, open Opener) Workload {
	return Workload{Name: "Brokers/" + name, Budget: 10 * time.Second, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		route, db, err := t.warmRoute(ctx, open)
		if err != nil {
			return nil, err
		}
		return toBroker.compare(ctx, t, db, route.drainBehind(nil), route.floor, 0)
	}}
}

// DrainBehind returns a workload that measures the same rate behind each middleware, by name. A nil
// middleware stands for none.
func DrainBehind(name string, open Opener, middleware map[string]outbox.Middleware) Workload {
	return Workload{Name: "Middleware/" + name, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		route, db, err := t.warmRoute(ctx, open)
		if err != nil {
			return nil, err
		}
		var figures []Figure
		for _, label := range slices.Sorted(maps.Keys(middleware)) {
			if err := db.exec(ctx, "TRUNCATE events.outbox CASCADE"); err != nil {
				return nil, err
			}
			rate, _, err := toBroker.once(ctx, db, route.drainBehind(middleware[label]), 0)
			if err != nil {
				return nil, err
			}
			figures = append(figures, Figure{Unit: label + "-events/s", Value: rate})
		}
		return figures, nil
	}}
}

// warmRoute opens a route, and sends a few events to open its connections and create its topics.
func (t *trial) warmRoute(ctx context.Context, open Opener) (*Route, *Database, error) {
	route, err := open()
	if err != nil {
		return nil, nil, err
	}
	t.atEnd(func() error { route.Close(); return nil })
	db, err := t.database(ctx, migrations.NotifyGated)
	if err != nil {
		return nil, nil, err
	}
	few := toBroker
	few.events = 200
	_, _, err = few.once(ctx, db, route.drainBehind(nil), 0)
	if err == nil && route.Direct != nil {
		err = route.Direct(ctx, few.events)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("warm up: %w", err)
	}
	return route, db, nil
}

// drainBehind returns a [drainer] that delivers the backlog to r.Sink. The observer counts the
// events, because a handler around the sink would hide its type from the worker.
func (r *Route) drainBehind(m outbox.Middleware) drainer {
	return func(ctx context.Context, db *Database, events int, limit time.Duration) (time.Duration, error) {
		var t tally
		var c outbox.Config
		c.Observer.Called = func(call outbox.Call) {
			t.begin(call.Took)
			if call.Result == outbox.ResultDelivered {
				t.handled.Add(1)
			}
		}
		return t.drain(ctx, db, c, events, limit, func(w *outbox.Worker) error {
			w.Use(m)
			return w.Subscribe(outbox.AnyType, "bench", r.Sink)
		})
	}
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
