package settle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Settler writes outcomes. It batches by itself: while one write is under way outcomes pile up, and
// the next write takes as many as fit. Where they come one after another it also waits for more,
// because a write of its own costs an event more than all else that the worker does for it. If the
// database is unavailable it keeps the outcomes and tries again. After a timeout it writes fewer.
//
// It makes one write at a time. So the outcomes of an aggregate are committed in their order.
type Settler struct {
	write   func(context.Context, []queue.Outcome) ([]queue.Settlement, error)
	settled func([]queue.Settlement)
	log     zerolog.Logger
	full    Batch
	size    pagesize.Limit // of a write, by its cost
	Condition

	mu      sync.Mutex
	pending pending
	spare   []queue.Outcome // the last batch's, to be used again
	writing int             // outcomes in the write that is under way
	wake    chan struct{}
	urgent  chan struct{} // something waits for what is pending
	began   time.Time     // the last write
	wait    time.Duration // from then until the next one, unless that is urgent
}

// Batch is the size from which a batch is written at once: its events take up room that the next
// fetch needs.
type Batch struct{ Outcomes, Bytes int }

// The time between the beginnings of two writes, unless outcomes are urgent. The first write after
// a pause begins at once. A crash repeats the deliveries of this time.
const (
	gatherLeast = 10 * time.Millisecond
	gatherMost  = 80 * time.Millisecond
)

// fullBatches bounds the payloads of one write, which an audit copies, to so many full batches.
const fullBatches = 8

// maxSpare is how many outcomes a batch may hold that is kept to be used again.
const maxSpare = 4096

// offenderDelay is when an event is tried again whose outcome the database refused.
const offenderDelay = time.Minute

// New returns a settler that gives each batch to write, and what is committed to settled.
func New(write func(context.Context, []queue.Outcome) ([]queue.Settlement, error), settled func([]queue.Settlement), full Batch, log zerolog.Logger) *Settler {
	return &Settler{write: write, settled: settled, full: full, log: log, wake: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// Add queues an outcome.
func (s *Settler) Add(o queue.Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.add(o)
	if o.HoldsLane() || s.isFull() {
		pause.Signal(s.urgent)
	}
	pause.Signal(s.wake)
}

func (s *Settler) isFull() bool {
	return s.pending.outcomes >= s.full.Outcomes || s.pending.bytes >= s.full.Bytes
}

// Left returns how many outcomes are not written yet.
func (s *Settler) Left() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pending.outcomes + s.writing
}

// Run writes until ctx ends; drain, once closed, lets it return as soon as nothing is left.
func (s *Settler) Run(ctx context.Context, drain <-chan struct{}) {
	for {
		select {
		case <-s.wake:
			s.gather(ctx, drain)
		case <-drain:
			if s.Left() == 0 {
				return
			}
		case <-ctx.Done():
			return
		}
		batch := s.take()
		if len(batch) > 0 {
			s.settle(ctx, batch)
		}
	}
}

// gather waits for more outcomes if the last write began only just before.
func (s *Settler) gather(ctx context.Context, drain <-chan struct{}) {
	timer := time.NewTimer(time.Until(s.began.Add(s.wait)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.urgent:
	case <-drain:
	case <-ctx.Done():
	}
}

// take returns the outcomes of the next write, in id order.
func (s *Settler) take() []queue.Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, told := range []chan struct{}{s.wake, s.urgent} { // of what is taken now
		select {
		case <-told:
		default:
		}
	}
	full := s.isFull()
	cost := s.size.Of(min(s.pending.cost, writeCost))
	batch := s.pending.take(s.spare, cost, fullBatches*s.full.Bytes)
	s.spare = nil
	s.writing = len(batch)
	if s.pending.outcomes > 0 { // the next write follows at once
		pause.Signal(s.wake)
		pause.Signal(s.urgent)
	}
	if len(batch) > 0 {
		s.began = time.Now()
		s.wait = nextWait(s.wait, batch, full)
	}
	return batch
}

// nextWait doubles the wait for as long as that gathers several events. A single event does not
// wait long, since its publisher may be waiting for it. Nor does the end of a backlog.
func nextWait(last time.Duration, batch []queue.Outcome, full bool) time.Duration {
	single := batch[0].Row.ID == batch[len(batch)-1].Row.ID
	if single || full {
		return gatherLeast
	}
	return min(max(gatherLeast, 2*last), gatherMost)
}

// keep ends the write of a batch, of which rest has to be written later because of err.
func (s *Settler) keep(batch, rest []queue.Outcome, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.putBack(rest, takesOthers(err))
	s.writing = 0
	if cap(batch) <= maxSpare {
		clear(batch)
		s.spare = batch[:0]
	}
}

// settle writes a batch, however long the database is away, and what has come by then. What it
// could not write before ctx ended stays pending.
func (s *Settler) settle(ctx context.Context, batch []queue.Outcome) {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(50*time.Millisecond),
		backoff.WithMaxInterval(3*time.Second), backoff.WithMaxElapsedTime(0))
	for {
		done, rest, err := s.attempt(ctx, batch)
		s.size.Note(err)
		s.keep(batch, rest, err)
		if len(done) > 0 {
			s.settled(done)
		}
		s.report(err, len(rest))
		if len(rest) == 0 {
			return
		}
		var more <-chan struct{}
		if takesOthers(err) {
			more = s.wake
		}
		select {
		case <-ctx.Done():
			return
		case <-more:
		case <-time.After(pause.NextBackOff()):
		}
		batch = s.take()
	}
}

// takesOthers reports whether the database is there and takes other outcomes than those that failed
// with err.
func takesOthers(err error) bool { return isDataFault(err) || errors.Is(err, errLocked) }

// attempt writes a batch. An event that somebody has locked waits. Where the database refuses the
// batch for what is in it, the batch is halved until the offender is alone. That becomes a retry
// with the database's error, or waits if the hook is what the database refuses. It returns what was
// settled, and what has to wait with the error that says why.
func (s *Settler) attempt(ctx context.Context, batch []queue.Outcome) (done []queue.Settlement, rest []queue.Outcome, err error) {
	done, err = s.write(ctx, batch)
	switch {
	case err == nil:
		return done, nil, nil
	case errors.Is(err, errLocked):
		return done, without(batch, done), err
	case !isDataFault(err), len(batch) == 1 && isHookError(err):
		return nil, batch, err
	case len(batch) == 1:
		return s.refused(ctx, batch[0], err)
	}
	half := len(batch) / 2
	done, rest, err = s.attempt(ctx, batch[:half])
	if err != nil && !takesOthers(err) { // the database went away: the other half need not try
		return done, append(rest, batch[half:]...), err
	}
	done2, rest2, err2 := s.attempt(ctx, batch[half:])
	if err == nil || (err2 != nil && !takesOthers(err2)) {
		err = err2 // that the database is away counts more than that it refuses something
	}
	return append(done, done2...), append(rest, rest2...), err
}

// without returns the outcomes of a batch that are not settled.
func without(batch []queue.Outcome, done []queue.Settlement) []queue.Outcome {
	settled := make(map[*queue.Row]bool, len(done))
	for i := range done {
		settled[done[i].Row] = true
	}
	return slices.DeleteFunc(slices.Clone(batch), func(o queue.Outcome) bool { return settled[o.Row] })
}

// refused turns an outcome that the database does not take into a retry with the database's error.
func (s *Settler) refused(ctx context.Context, o queue.Outcome, cause error) ([]queue.Settlement, []queue.Outcome, error) {
	retry := queue.Outcome{Row: o.Row, Result: &dispatch.Outcome{
		Kind:  dispatch.Retry,
		Error: dispatch.CleanError("outcome " + o.Result.Kind.String() + " could not be written: " + cause.Error()),
		Delay: offenderDelay,
	}}
	done, err := s.write(ctx, []queue.Outcome{retry})
	if err != nil {
		return nil, []queue.Outcome{o}, fmt.Errorf("event %d: %w", o.Row.ID, err)
	}
	s.log.Error().Int64("event_id", o.Row.ID).Str("event_type", o.Row.EventType).Stringer("outcome", o.Result.Kind).
		Err(cause).Msg("settle_refused")
	return done, nil, nil
}

// report logs when settling starts to fail and when it works again: once per change.
func (s *Settler) report(err error, waiting int) {
	switch {
	case !s.Note(err):
	case err != nil:
		s.log.Warn().Err(err).Int("waiting", waiting).Msg("settle_failing")
	default:
		s.log.Info().Msg("settle_recovered")
	}
}
