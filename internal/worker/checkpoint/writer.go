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
	// interval is the least time between two rounds. After a crash, the next start reads the ids of
	// this time again.
	interval = 5 * time.Second
	// firstRound is how long the first round waits. A worker that starts has more urgent work.
	firstRound = time.Second
	// lastRound is how long the checkpoints may delay a stop.
	lastRound = 2 * time.Second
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
	swept map[string]int64 // not saved yet
}

// NewWriter returns a writer for the subscribers with some stored names.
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

// Wake asks for a round. It never blocks.
func (w *Writer) Wake() { pause.Signal(w.wake) }

// Swept records after which id a subscriber's sweep goes on. The next round stores it.
func (w *Writer) Swept(subscriber string, id int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.swept[subscriber] = id
}

// Run writes checkpoints until stopping ends, and then once more.
func (w *Writer) Run(stopping context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(stopping))
	defer cancel()
	deadline := time.AfterFunc(math.MaxInt64, cancel)
	defer deadline.Stop()
	defer context.AfterFunc(stopping, func() { deadline.Reset(lastRound) })()
	_ = pause.For(stopping, firstRound) // the loop's condition notices the end
	for stopping.Err() == nil {
		select {
		case <-w.wake:
			w.report(ctx, w.round(ctx))
			_ = pause.For(stopping, interval)
		case <-stopping.Done():
		}
	}
	select {
	case <-w.wake:
		w.report(ctx, w.round(ctx))
	default:
		w.report(ctx, w.saveSweep(ctx))
	}
}

func (w *Writer) round(ctx context.Context) error {
	current, err := w.advancer.Round(ctx, w.q, w.subscribers)
	if !current {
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

// report logs when rounds begin to fail, and when they work again.
func (w *Writer) report(ctx context.Context, err error) {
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
