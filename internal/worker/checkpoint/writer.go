package checkpoint

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// interval is the minimum time between two rounds of checkpoint updates. After a crash, the
	// next worker rereads the events that were handled since the last round.
	interval = 5 * time.Second
	// startDelay postpones the first round, because a starting worker has more urgent work.
	startDelay = time.Second
	// shutdownTimeout is how long the final round may delay a shutdown.
	shutdownTimeout = 2 * time.Second
)

// Writer advances the checkpoints of a worker's subscribers in the background, after the worker has
// marked events. An idle worker runs no statement for it.
type Writer struct {
	q           *eventsdb.Queries
	subscribers []string
	log         zerolog.Logger
	wake        chan struct{}
	advancer    Advancer
	failing     bool

	mu    sync.Mutex
	swept map[string]int64 // the unsaved sweep positions, by subscriber
}

// NewWriter returns a writer for subscribers, which are the names as the database stores them.
func NewWriter(q *eventsdb.Queries, sequence string, subscribers []string, log zerolog.Logger) *Writer {
	return &Writer{
		q:           q,
		subscribers: subscribers,
		log:         log,
		wake:        make(chan struct{}, 1),
		advancer:    Advancer{Horizon: Horizon{Sequence: sequence}},
		swept:       make(map[string]int64),
	}
}

// Wake requests a round of checkpoint updates. It never blocks.
func (w *Writer) Wake() { pause.Signal(w.wake) }

// Swept records the id after which a subscriber's sweep resumes. The sweep is the slow background
// scan for events that the checkpoint has missed. The next round saves the id.
func (w *Writer) Swept(subscriber string, id int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.swept[subscriber] = id
}

// Run writes checkpoints until the stopping context ends, and then writes any pending changes.
func (w *Writer) Run(stopping context.Context) {
	// Statements use ctx, which ends shutdownTimeout after stopping does.
	ctx, cancel := context.WithCancel(context.WithoutCancel(stopping))
	defer cancel()
	deadline := time.AfterFunc(math.MaxInt64, cancel)
	defer deadline.Stop()
	unregister := context.AfterFunc(stopping, func() { deadline.Reset(shutdownTimeout) })
	defer unregister()

	_ = pause.For(stopping, startDelay) // The loop condition handles cancellation.
	for stopping.Err() == nil {
		select {
		case <-w.wake:
			w.logResult(ctx, w.round(ctx))
			_ = pause.For(stopping, interval)
		case <-stopping.Done():
		}
	}

	select {
	case <-w.wake:
		w.logResult(ctx, w.round(ctx))
	default:
		w.logResult(ctx, w.saveSweep(ctx))
	}
}

func (w *Writer) round(ctx context.Context) error {
	upToDate, err := w.advancer.Round(ctx, w.q, w.subscribers)
	if !upToDate {
		w.Wake()
	}
	if err != nil {
		return err
	}
	return w.saveSweep(ctx)
}

// saveSweep stores the sweep's positions. If that fails, the next start sweeps some ids again.
func (w *Writer) saveSweep(ctx context.Context) error {
	var p eventsdb.SaveSweepParams
	w.mu.Lock()
	for name, id := range w.swept {
		p.Names = append(p.Names, name)
		p.Swept = append(p.Swept, id)
	}
	clear(w.swept)
	w.mu.Unlock()
	if len(p.Names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	return w.q.SaveSweep(ctx, p)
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
