package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// subscriber is what the worker keeps of a subscriber from one term of ownership to the next. Its
// lanes and handler slots are its own, so it holds up no other.
type subscriber struct {
	roster.Subscriber
	index int // into [Config.Subscribers]
	lanes *queue.Lanes

	// Only the fetch loop uses the rest.
	receiver flow.Status   // the last time that the loop looked
	recalls  []flow.Recall // to be written
	resumed  bool          // its retries need not wait for their time
	paused   bool          // by an operator
}

// watchReceivers logs each change of a receiver's state.
func (o *owner) watchReceivers() {
	for _, s := range o.readers {
		was := s.receiver
		is := s.lanes.Receiver()
		s.receiver = is
		s.recalls = append(s.recalls, s.lanes.Recalls()...)
		// An outage can be shorter than the loop sleeps.
		back := is.Returns != was.Returns || !was.AwaySince.IsZero() && is.AwaySince.IsZero()
		if back {
			o.log.Info().Str("subscriber", s.Name).Msg("receiver_back")
		}
		switch {
		case is.Throttled && !was.Throttled:
			o.log.Warn().Str("subscriber", s.Name).Str("error", is.Reason).Msg("receiver_throttles")
		case was.Throttled && !is.Throttled:
			o.log.Info().Str("subscriber", s.Name).Msg("receiver_throttling_ended")
		}
		if !is.AwaySince.IsZero() && (back || was.AwaySince.IsZero()) {
			o.log.Warn().Str("subscriber", s.Name).Str("error", is.Reason).Msg("receiver_away")
		}
	}
}

// recallRetries makes the events due whose attempts counted before an outage was known.
func (o *owner) recallRetries(ctx context.Context, r *reader) error {
	recalls := r.recalls
	r.recalls = nil // if the statement fails, the events keep their delays
	if o.drain != nil {
		return nil // the next drain would not know of the outage, and count another attempt
	}
	r.retries.FromStart(time.Now())
	return o.source.Recall(ctx, r.Name, recalls)
}

// errUnregistered makes the worker register its subscribers again.
var errUnregistered = errors.New("a subscriber of this worker is not in events.outbox_subscriber")

// statesEvery is how often the states are read without a notification.
const statesEvery = time.Second

// readStates takes in which subscribers an operator has paused, resumed, or sent events again.
func (o *owner) readStates(ctx context.Context) error {
	states, err := o.source.States(ctx)
	if err != nil {
		return err
	}
	now := time.Now()
	polls := now.Sub(o.polledAt) >= statesEvery // a replay has the states read after each slice
	var oldest time.Duration
	for _, r := range o.readers {
		i := slices.IndexFunc(states, func(s eventsdb.ReaderStatesRow) bool { return s.Name == r.Name })
		if i < 0 && r.Name != "" {
			return errUnregistered
		}
		if i < 0 {
			continue
		}
		if states[i].FirstRetryAt.InfinityModifier == pgtype.Infinity && o.source.HearsRetries() {
			states[i].FirstRetryAt = pgtype.Timestamptz{} // there are only dead letters, and no fetch has to expect their retry
		}
		o.takeState(r, states[i])
		if polls {
			r.pollRetries(states[i], now)
			oldest = max(oldest, r.oldestAge(states[i].Now.Time))
		}
	}
	if polls {
		o.polledAt = now
		o.stats.oldestUS.Store(oldest.Microseconds())
	}
	o.knowsStates = true
	o.redriven = false
	o.statesAt = o.polledAt.Add(statesEvery)
	return nil
}

// pollRetries finds the retries that somebody has made due without a notification, as for a pooled
// worker.
func (r *reader) pollRetries(state eventsdb.ReaderStatesRow, now time.Time) {
	inFlight, _ := r.lanes.Counts()
	due := !queue.MomentOf(state.Now).Before(queue.MomentOf(state.FirstRetryAt))
	r.retries.Poll(now, schedule.Stored{Any: state.FirstRetryAt.Valid, Due: due}, inFlight == 0)
}

// oldestAge returns the age of the reader's oldest event in flight, at a time of the database.
func (r *reader) oldestAge(now time.Time) time.Duration {
	oldest := r.lanes.Oldest()
	if oldest.IsZero() {
		return 0
	}
	return now.Sub(oldest)
}

func (o *owner) takeState(r *reader, state eventsdb.ReaderStatesRow) {
	r.lanes.NoteErasures(state.Erasures)
	r.since = queue.MomentOf(state.Since)
	if o.polledAt.IsZero() { // the first reading of this term
		r.swept[fetch.History] = state.Swept
	}
	if state.FirstRetryAt.Valid && r.retries.None() {
		r.retries.FromStart(time.Now())
	}
	if state.Onward && (!r.onward || o.redriven || r.paused && !state.Paused) {
		r.lanes.Unload() // a replay restarts its aggregates
	}
	walking := state.Walking || !slices.Equal(state.Patterns, r.Patterns)
	if r.walking && !walking {
		r.restart()
		o.stamper.Review()
	}
	r.onward = state.Onward
	r.walking = walking
	if state.Paused == r.paused {
		return
	}
	r.paused = state.Paused
	r.resumed = !state.Paused
	r.lanes.Pause(r.paused)
	event := "subscriber_resumed"
	if r.paused {
		event = "subscriber_paused"
	}
	o.log.Info().Str("subscriber", r.Name).Msg(event)
}
