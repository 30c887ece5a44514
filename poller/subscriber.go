package poller

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
)

// subscriber is the per-subscriber state that survives a restart of the fetch loop, unlike a
// [reader]. Each subscriber has its own queues and handler slots, so it cannot delay the others.
type subscriber struct {
	roster.Subscriber
	index int // position in [Config.Subscribers]
	lanes *queue.Lanes

	// Only the fetch loop uses the remaining fields.
	receiver flow.Status   // the status that watchReceivers saw last
	recalls  []flow.Recall // retries that recallRetries has yet to make due
	resumed  bool          // a pause has just ended, so all retries must be made due
	paused   bool          // an operator has paused the subscriber
}

// watchReceivers logs when a receiver, the system that a subscriber delivers to, becomes
// unavailable, throttles or recovers. It also collects the work for recallRetries.
func (l *fetchLoop) watchReceivers() {
	for _, s := range l.readers {
		previous := s.receiver
		current := s.lanes.Receiver()
		s.receiver = current
		s.recalls = append(s.recalls, s.lanes.TakeRecalls()...)
		// An outage can begin and end between two calls, so compare the recovery counts too.
		recovered := current.Recoveries != previous.Recoveries || !previous.UnavailableSince.IsZero() && current.UnavailableSince.IsZero()
		if recovered {
			l.log.Info().Str("subscriber", s.Name).Msg("receiver_back")
		}
		switch {
		case current.Rate > 0 && previous.Rate == 0:
			l.log.Warn().Str("subscriber", s.Name).Str("error", current.Reason).Msg("receiver_throttles")
		case previous.Rate > 0 && current.Rate == 0:
			l.log.Info().Str("subscriber", s.Name).Msg("receiver_throttling_ended")
		}
		if !current.UnavailableSince.IsZero() && (recovered || previous.UnavailableSince.IsZero()) {
			line := l.log.Warn().Str("subscriber", s.Name).Str("error", current.Reason)
			if until := current.Pause.Until; !until.IsZero() {
				line = line.Time("paused_until", until.UTC())
			}
			line.Msg("receiver_away")
		}
	}
}

// recallRetries cancels the backoff of events whose failures turned out to be caused by an outage
// of the receiver.
func (l *fetchLoop) recallRetries(ctx context.Context, r *reader) error {
	recalls := r.recalls
	r.recalls = nil // If the statement fails, the events simply keep their backoff.
	if l.drain != nil {
		// A drain (a run that exits when nothing is deliverable) keeps the backoff. The next run
		// would not know of the outage, and would count an early retry as another attempt.
		return nil
	}
	r.retries.Restart(time.Now())
	return l.source.Recall(ctx, r.Name, recalls)
}
