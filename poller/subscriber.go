package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/roster"
	"github.com/outbox/outbox/poller/internal/queue"
)

// subscriber is what the worker keeps of a subscriber from one term of ownership to the next. Its
// lanes and handler slots are its own, so it holds up no other.
type subscriber struct {
	roster.Subscriber
	index int // into [Config.Subscribers]
	lanes *queue.Lanes

	// Only the fetch loop uses the rest.
	away    bool  // its receiver, the last time that the loop looked
	returns int64 // how often it had come back by then
	hurry   bool  // its receiver is back since backAt: retries need not wait for their time
	paused  bool  // by an operator
	backAt  time.Time
}

// watchReceivers notices which receivers have gone away or come back.
func (o *owner) watchReceivers() {
	for _, s := range o.readers {
		away, returns := s.lanes.ReceiverState()
		if returns != s.returns {
			s.returns, s.away, s.hurry, s.backAt = returns, false, true, time.Now()
			o.log.Info().Str("subscriber", s.Name).Msg("receiver_back")
		}
		if away != nil && !s.away {
			s.away, s.hurry = true, false
			o.log.Warn().Str("subscriber", s.Name).Str("error", away.Reason).Msg("receiver_away")
		}
	}
}

// failedBefore reports whether an attempt failed before the receiver was back, and was written down
// after that.
func (s *subscriber) failedBefore(o *dispatch.Outcome) bool {
	return o.Kind == dispatch.Retry && o.Unavailable && !s.away && o.Ended.Before(s.backAt)
}

// errUnregistered makes the worker register its subscribers again.
var errUnregistered = errors.New("a subscriber of this worker is not in events.outbox_subscriber")

// statesEvery is how often the states are read without a notification.
const statesEvery = time.Second

// readStates takes in which subscribers an operator has paused, resumed, or sent events again.
func (o *owner) readStates(ctx context.Context) error {
	states, err := o.s.states(ctx)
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
	if state.Owed && r.retries.none() {
		r.retries.fromStart(time.Now())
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
	r.paused, r.hurry, r.backAt = state.Paused, !state.Paused, time.Now()
	r.lanes.Pause(r.paused)
	event := "subscriber_resumed"
	if r.paused {
		event = "subscriber_paused"
	}
	o.log.Info().Str("subscriber", r.Name).Msg(event)
}
