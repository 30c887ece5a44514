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
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Settler commits the outcomes of handler calls in batches. Batching matters because a separate
// write would cost more than all of the worker's other work for an event.
//
// Outcomes accumulate while a write is running, and the next write takes as many as fit. Under a
// steady load the settler also lingers between writes to collect more. If the database is
// unavailable, it keeps the outcomes and retries. After a timeout it writes smaller batches.
//
// Only one write runs at a time, so the outcomes of an aggregate are committed in order.
type Settler struct {
	// Stretch lengthens the linger time if there are many workers. Set it before Run.
	Stretch func(time.Duration) time.Duration

	write   func(context.Context, []queue.Outcome) ([]queue.Settlement, error)
	settled func([]queue.Settlement)
	log     zerolog.Logger
	flushAt Batch
	size    pagesize.Limit // limits the cost of a write after timeouts
	Condition

	mu          sync.Mutex
	pending     pending
	spare       []queue.Outcome // buffer of the previous batch, kept for reuse
	writing     int             // number of outcomes in the running write
	wake        chan struct{}   // signals that outcomes are pending
	urgent      chan struct{}   // signals that they must be written without lingering
	soon        chan struct{}   // signals that they must linger for no more than minLinger
	lastWriteAt time.Time       // start of the latest write
	linger      time.Duration   // minimum time from lastWriteAt to the next non-urgent write
}

// Batch gives the thresholds at which pending outcomes are written immediately. Their events stay
// in memory until then, and use capacity that the next fetch needs.
type Batch struct{ Outcomes, Bytes int }

// minLinger and maxLinger bound the time between the starts of two non-urgent writes. The first
// write after an idle period starts immediately. If the worker crashes, the events that it handled
// within this time are delivered again.
const (
	minLinger = 10 * time.Millisecond
	maxLinger = 80 * time.Millisecond
)

// maxBytesFactor limits the total payload size of one write to this multiple of [Batch.Bytes]. The
// size matters because the audit hook copies the payloads.
const maxBytesFactor = 8

// maxSpare is the largest capacity of a batch buffer that is kept for reuse.
const maxSpare = 4096

// rejectedRetryDelay is the retry delay for an event whose outcome the database has rejected.
const rejectedRetryDelay = time.Minute

// New returns a settler that commits each batch with write, and then passes the results to settled.
func New(
	write func(context.Context, []queue.Outcome) ([]queue.Settlement, error),
	settled func([]queue.Settlement),
	flushAt Batch,
	log zerolog.Logger,
) *Settler {
	return &Settler{
		Stretch: func(linger time.Duration) time.Duration { return linger },
		write:   write,
		settled: settled,
		flushAt: flushAt,
		log:     log,
		wake:    make(chan struct{}, 1),
		soon:    make(chan struct{}, 1),
		urgent:  make(chan struct{}, 1),
	}
}

// Add queues an outcome without waiting for the write. It is safe for concurrent use.
func (s *Settler) Add(o queue.Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.add(o)
	if o.HoldsLane() || s.isFull() {
		pause.Signal(s.urgent)
	}
	if s.hasManyMarks() {
		pause.Signal(s.soon)
	}
	pause.Signal(s.wake)
}

// hasManyMarks reports whether the batch would be full if subscribers did not share their skips.
// Such a batch uses little memory, but is large enough that published_at need not wait for more.
func (s *Settler) hasManyMarks() bool { return s.pending.marks >= s.flushAt.Outcomes }

func (s *Settler) isFull() bool {
	return s.pending.outcomes >= s.flushAt.Outcomes || s.pending.bytes >= s.flushAt.Bytes
}

// Unsettled returns the number of outcomes that are not committed yet.
func (s *Settler) Unsettled() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pending.outcomes + s.writing
}

// Run writes batches until ctx is done. Once drain is closed, it returns as soon as all outcomes
// are written.
func (s *Settler) Run(ctx context.Context, drain <-chan struct{}) {
	for {
		select {
		case <-s.wake:
			s.gather(ctx, drain)
		case <-drain:
			if s.Unsettled() == 0 {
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

// gather lets outcomes accumulate until the linger time has elapsed or a write becomes urgent.
func (s *Settler) gather(ctx context.Context, drain <-chan struct{}) {
	timer := time.NewTimer(time.Until(s.lastWriteAt.Add(s.Stretch(s.linger))))
	defer timer.Stop()
	soon := s.soon
	for {
		select {
		case <-soon:
			soon = nil // further signals would only set the same time again
			timer.Reset(time.Until(s.lastWriteAt.Add(minLinger)))
			continue
		case <-timer.C:
		case <-s.urgent:
		case <-drain:
		case <-ctx.Done():
		}
		return
	}
}

// take removes and returns the next batch, in id order.
func (s *Settler) take() []queue.Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Clear the signals, which refer to the outcomes that are about to be taken.
	for _, signal := range []chan struct{}{s.wake, s.urgent, s.soon} {
		select {
		case <-signal:
		default:
		}
	}

	full := s.isFull() || s.hasManyMarks()
	cost := s.size.Next(min(s.pending.cost, maxWriteCost))
	batch := s.pending.take(s.spare, cost, maxBytesFactor*s.flushAt.Bytes)
	s.spare = nil
	s.writing = len(batch)

	if s.pending.outcomes > 0 { // write the remainder without lingering
		pause.Signal(s.wake)
		pause.Signal(s.urgent)
	}
	if len(batch) > 0 {
		s.lastWriteAt = time.Now()
		s.linger = nextLinger(s.linger, batch, full)
	}
	return batch
}

// nextLinger doubles the linger time for as long as lingering collects several events. The time
// drops back to minLinger after a batch of one event, whose publisher may be waiting for the
// outcome. It also drops back after a full batch, so that the end of a backlog is written promptly.
//
// While only transactional handlers succeed, an early write gains little: their effects are
// committed, and their receipts prevent a repeat after a crash. The same holds for skipped events.
func nextLinger(last time.Duration, batch []queue.Outcome, full bool) time.Duration {
	couldRepeat := func(o queue.Outcome) bool { return !o.Result.Receipt && !o.Row.Unwanted }
	if !full && !slices.ContainsFunc(batch, couldRepeat) {
		return maxLinger
	}
	single := batch[0].Row.ID == batch[len(batch)-1].Row.ID
	if single || full {
		return minLinger
	}
	return min(max(minLinger, 2*last), maxLinger)
}

// finishWrite requeues the outcomes in rest, which err kept from being written, and recycles the
// buffer of batch.
func (s *Settler) finishWrite(batch, rest []queue.Outcome, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.putBack(rest, isRowSpecific(err))
	s.writing = 0
	if cap(batch) <= maxSpare {
		clear(batch)
		s.spare = batch[:0]
	}
}

// settle writes a batch, and retries with backoff until a write succeeds completely. Each retry
// includes outcomes that have arrived in the meantime. If ctx is done first, the unwritten outcomes
// stay pending.
func (s *Settler) settle(ctx context.Context, batch []queue.Outcome) {
	delays := backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(50*time.Millisecond),
		backoff.WithMaxInterval(3*time.Second),
		backoff.WithMaxElapsedTime(0),
	)
	for {
		done, rest, err := s.attempt(ctx, batch)
		s.size.Record(err)
		s.finishWrite(batch, rest, err)
		if len(done) > 0 {
			s.settled(done)
		}
		s.report(err, len(rest))
		if len(rest) == 0 {
			return
		}

		// If only particular rows failed, new outcomes need not wait for the backoff.
		var more <-chan struct{}
		if isRowSpecific(err) {
			more = s.wake
		}
		select {
		case <-ctx.Done():
			return
		case <-more:
		case <-time.After(delays.NextBackOff()):
		}
		batch = s.take()
	}
}

// isRowSpecific reports whether err concerns only particular rows, so that the database can still
// accept other outcomes.
func isRowSpecific(err error) bool { return isDataFault(err) || errors.Is(err, errLocked) }

// attempt tries to write a batch. It returns the settlements, the outcomes that must be written
// later, and the error that prevented their write.
//
// The outcomes of locked events are left for later. If the database rejects the batch's data, the
// batch is bisected to isolate the offending outcome. That outcome is replaced by a retry, unless
// the error came from the OnPublished hook, in which case it is left for later too.
func (s *Settler) attempt(ctx context.Context, batch []queue.Outcome) (done []queue.Settlement, rest []queue.Outcome, err error) {
	done, err = s.write(ctx, batch)
	switch {
	case err == nil:
		return done, nil, nil
	case errors.Is(err, errLocked):
		return done, unsettled(batch, done), err
	case !isDataFault(err), len(batch) == 1 && isHookError(err):
		return nil, batch, err
	case len(batch) == 1:
		return s.writeAsRetry(ctx, batch[0], errtext.WithoutValues(err))
	}

	half := len(batch) / 2
	done, rest, err = s.attempt(ctx, batch[:half])
	if err != nil && !isRowSpecific(err) { // the second half would fail in the same way
		return done, append(rest, batch[half:]...), err
	}
	secondDone, secondRest, secondErr := s.attempt(ctx, batch[half:])
	if err == nil || (secondErr != nil && !isRowSpecific(secondErr)) {
		err = secondErr // an outage takes precedence over a rejected row
	}
	return append(done, secondDone...), append(rest, secondRest...), err
}

// unsettled returns the outcomes in batch that have no settlement in done.
func unsettled(batch []queue.Outcome, done []queue.Settlement) []queue.Outcome {
	settled := make(map[*queue.Row]bool, len(done))
	for i := range done {
		settled[done[i].Row] = true
	}
	return slices.DeleteFunc(slices.Clone(batch), func(o queue.Outcome) bool { return settled[o.Row] })
}

// writeAsRetry replaces an outcome that the database has rejected by a retry, and stores cause as
// its error. Its results are those of [Settler.attempt].
func (s *Settler) writeAsRetry(ctx context.Context, o queue.Outcome, cause error) ([]queue.Settlement, []queue.Outcome, error) {
	retry := queue.Outcome{Row: o.Row, Result: &dispatch.Outcome{
		Kind:  dispatch.Retry,
		Error: sanitise.Error("outcome " + o.Result.Kind.String() + " could not be written: " + cause.Error()),
		Delay: rejectedRetryDelay,
	}}
	done, err := s.write(ctx, []queue.Outcome{retry})
	if err != nil {
		return nil, []queue.Outcome{o}, fmt.Errorf("event %d: %w", o.Row.ID, errtext.WithoutValues(err))
	}
	s.log.Error().Int64("event_id", o.Row.ID).Str("event_type", o.Row.EventType).Stringer("outcome", o.Result.Kind).
		Err(cause).Msg("settle_refused")
	return done, nil, nil
}

// report records the result of a write. It logs only when writes begin to fail or recover.
func (s *Settler) report(err error, waiting int) {
	changed := s.Record(err)
	if !changed {
		return
	}
	if err != nil {
		s.log.Warn().Err(err).Int("waiting", waiting).Msg("settle_failing")
	} else {
		s.log.Info().Msg("settle_recovered")
	}
}
