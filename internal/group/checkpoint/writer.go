package checkpoint

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	// interval is the minimum time between two rounds of checkpoint updates. After a crash, the
	// next worker rereads the events that were handled since the last round.
	interval = 5 * time.Second
	// maxPollInterval limits how far rounds in vain slow [Writer.Poll] down.
	maxPollInterval = time.Minute
	// tick is how often the writer checks whether a round or a sweep is due.
	tick = time.Second
	// shutdownTimeout is how long the final round may delay a shutdown.
	shutdownTimeout = 2 * time.Second
)

// Writer maintains the checkpoints of a worker's subscribers in the background. It advances them
// after events were marked, and sweeps the ids outside them. Only the group's leader does this
// periodically.
type Writer struct {
	q           *eventsdb.Queries
	subscribers []string
	leads       func() bool
	log         zerolog.Logger
	requested   atomic.Bool
	polled      atomic.Bool
	advancer    Advancer
	failing     bool
	sweep       sweep
}

// NewWriter returns a writer for subscribers, which are the names as the database stores them.
// leads reports whether the worker is the leader of its group.
func NewWriter(q *eventsdb.Queries, sequence string, subscribers []string, leads func() bool, log zerolog.Logger) *Writer {
	return &Writer{
		q:           q,
		subscribers: subscribers,
		leads:       leads,
		log:         log,
		advancer:    Advancer{Horizon: Horizon{Sequence: sequence}},
		sweep:       newSweep(sequence, subscribers),
	}
}

// Wake requests a round of checkpoint updates. It never blocks.
func (w *Writer) Wake() { w.requested.Store(true) }

// Poll is Wake for a caller that only sees events waiting, which they can do for days. Its rounds
// become rarer while they change nothing.
func (w *Writer) Poll() { w.polled.Store(true) }

// Run writes checkpoints until the stopping context ends, and then writes any pending changes.
func (w *Writer) Run(stopping context.Context) {
	// Statements use ctx, which ends shutdownTimeout after stopping does.
	ctx, cancel := context.WithCancel(context.WithoutCancel(stopping))
	defer cancel()
	deadline := time.AfterFunc(math.MaxInt64, cancel)
	defer deadline.Stop()
	unregister := context.AfterFunc(stopping, func() { deadline.Reset(shutdownTimeout) })
	defer unregister()

	var roundAt time.Time
	pollInterval := interval
	for pause.For(stopping, tick) == nil {
		if !w.leads() {
			continue
		}
		since := time.Since(roundAt)
		if w.requested.Load() && since >= interval || w.polled.Load() && since >= pollInterval {
			w.logResult(ctx, w.round(ctx))
			roundAt = time.Now()
			pollInterval = min(4*pollInterval, maxPollInterval)
			if !w.advancer.inVain {
				pollInterval = interval
			}
		}
		w.sweep.step(ctx, w.q, w.log)
	}

	if w.requested.Load() || w.polled.Load() {
		w.logResult(ctx, w.round(ctx))
	} else {
		w.logResult(ctx, w.sweep.save(ctx, w.q))
	}
}

func (w *Writer) round(ctx context.Context) error {
	w.requested.Store(false)
	w.polled.Store(false)
	upToDate, err := w.advancer.Round(ctx, w.q, w.subscribers)
	if !upToDate {
		w.Wake()
	}
	if err != nil {
		return err
	}
	return w.sweep.save(ctx, w.q)
}

// logResult logs only the transitions between failing and working.
func (w *Writer) logResult(ctx context.Context, err error) {
	failing := err != nil
	if ctx.Err() != nil || failing == w.failing {
		return
	}
	w.failing = failing
	if failing {
		w.log.Warn().Err(err).Msg("checkpoint_failing: events are delivered as before, but the next start takes longer")
		return
	}
	w.log.Info().Msg("checkpoint_recovered")
}
