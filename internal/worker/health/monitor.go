// Package health decides whether a running worker is degraded or not ready, and why. It finds the
// cause in the database, and writes the report from which `outbox status` learns of it.
package health

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/worker/connect"
	"github.com/outbox/outbox/internal/worker/dbclock"
	"github.com/outbox/outbox/internal/worker/handlertx"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

// Worker describes the monitored worker, and keeps the findings that outlast a run.
type Worker struct {
	Group        string
	Audit        bool
	Pooled       bool
	HasListenURL bool
	Dispatcher   *dispatch.Dispatcher
	Clock        *dbclock.Clock
	Log          zerolog.Logger
	Overdue      handlerctx.OverdueCalls

	schemaVersion atomic.Int32           // the version last read from the database
	obstacle      atomic.Pointer[string] // the reason why events are hidden from the worker, or nil
}

// Monitor watches one run of a worker.
type Monitor struct {
	*Worker
	db       *connect.Database
	pools    handlertx.Monitors
	poller   *poller.Poller
	listener *listener.Listener // nil unless the run uses LISTEN

	// incident is the blocking lock or read-only setting that the last diagnosis found, or nil.
	incident atomic.Pointer[incident.Incident]
	// poolUnresponsive is set when a statement on the pool times out. It is cleared when a
	// diagnosis finishes in time and finds no incident.
	poolUnresponsive atomic.Bool
	// diagnosisRequests carries requests to [Monitor.watchIncidents]. Each request is a channel
	// that is closed when the diagnosis is done.
	diagnosisRequests chan chan struct{}
	// watcherDone is closed when [Monitor.watchIncidents] has returned.
	watcherDone chan struct{}
}

// NewMonitor returns the monitor for a run on db. Only the start-up checks may use it before
// [Monitor.Attach].
func (w *Worker) NewMonitor(db *connect.Database, pools handlertx.Monitors) *Monitor {
	return &Monitor{
		Worker:            w,
		db:                db,
		pools:             pools,
		diagnosisRequests: make(chan chan struct{}),
		watcherDone:       make(chan struct{}),
	}
}

// Attach sets the run's poller and listener. Call it before other goroutines use the monitor.
func (m *Monitor) Attach(p *poller.Poller, l *listener.Listener) {
	m.poller = p
	m.listener = l
}

// Run watches the database and the pools until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	var watchers sync.WaitGroup
	watchers.Go(func() { m.watchObstacles(ctx) })
	watchers.Go(func() { m.watchIncidents(ctx) })
	m.pools.Run(ctx)
	watchers.Wait()
}
