package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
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
		was, is := s.receiver, s.lanes.Receiver()
		s.receiver, s.recalls = is, append(s.recalls, s.lanes.Recalls()...)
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
	for _, r := range o.readers {
		i := slices.IndexFunc(states, func(s eventsdb.ReaderStatesRow) bool { return s.Name == r.Name })
		switch {
		case i >= 0:
			o.takeState(r, states[i])
		case r.Name != "":
			return errUnregistered
		}
	}
	o.knowsStates, o.redriven, o.statesAt = true, false, time.Now().Add(statesEvery)
	return nil
}

func (o *owner) takeState(r *reader, state eventsdb.ReaderStatesRow) {
	r.lanes.NoteErasures(state.Erasures)
	if state.Owed && r.retries.None() {
		r.retries.FromStart(time.Now())
	}
	if state.Onward && (!r.onward || o.redriven || r.paused && !state.Paused) {
		r.lanes.Unload() // a replay restarts its aggregates
	}
	if r.walking && !state.Walking {
		r.restart()
		o.stamper.Review()
	}
	r.onward, r.walking = state.Onward, state.Walking
	if state.Paused == r.paused {
		return
	}
	r.paused, r.resumed = state.Paused, !state.Paused
	r.lanes.Pause(r.paused)
	event := "subscriber_resumed"
	if r.paused {
		event = "subscriber_paused"
	}
	o.log.Info().Str("subscriber", r.Name).Msg(event)
}
