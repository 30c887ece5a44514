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
			l.log.Warn().Str("subscriber", s.Name).Str("error", current.Reason).Msg("receiver_away")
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

// errUnregistered makes the worker register its subscribers again.
var errUnregistered = errors.New("this worker's subscribers are no longer registered")

// statesInterval is how often the subscribers' states are read if no notification arrives.
const statesInterval = time.Second

// readStates reads the subscribers' stored states, to learn of pauses, resumptions, replays and
// erasures. Once per statesInterval it also checks for due retries and updates
// [Stats.OldestPending].
func (l *fetchLoop) readStates(ctx context.Context) error {
	states, err := l.source.States(ctx)
	if err != nil {
		return err
	}
	now := time.Now()
	// During a replay, readStates runs far more often than once per statesInterval.
	pollDue := now.Sub(l.statesPolledAt) >= statesInterval
	var oldest time.Duration
	for _, r := range l.readers {
		i := slices.IndexFunc(states, func(s eventsdb.ReaderStatesRow) bool { return s.Name == r.Name })
		if i < 0 && r.Name != "" {
			return errUnregistered
		}
		if i < 0 {
			continue
		}
		if states[i].FirstRetryAt.InfinityModifier == pgtype.Infinity && l.source.ListensForRetries() {
			// There are only dead letters. Ignore them, because a notification will arrive if one
			// is retried.
			states[i].FirstRetryAt = pgtype.Timestamptz{}
		}
		l.applyState(r, states[i])
		if pollDue {
			r.pollRetries(states[i], now)
			oldest = max(oldest, r.oldestAge(states[i].Now.Time))
		}
	}
	if pollDue {
		l.statesPolledAt = now
		l.stats.oldestUS.Store(oldest.Microseconds())
	}
	l.statesFresh = true
	l.redriven = false
	l.statesDueAt = l.statesPolledAt.Add(statesInterval)
	return nil
}

// pollRetries schedules a scan for retries that were made due without a notification. A worker
// behind a transaction pooler, for example, receives none.
func (r *reader) pollRetries(state eventsdb.ReaderStatesRow, now time.Time) {
	inFlight, _ := r.lanes.Counts()
	due := !queue.MomentOf(state.Now).Before(queue.MomentOf(state.FirstRetryAt))
	r.retries.Poll(now, schedule.Stored{Any: state.FirstRetryAt.Valid, Due: due}, inFlight == 0)
}

// oldestAge returns the age of the reader's oldest event in flight, or 0 if there is none. now must
// come from the database's clock.
func (r *reader) oldestAge(now time.Time) time.Duration {
	oldest := r.lanes.Oldest()
	if oldest.IsZero() {
		return 0
	}
	return now.Sub(oldest)
}

// applyState updates r from the subscriber's stored state.
func (l *fetchLoop) applyState(r *reader, state eventsdb.ReaderStatesRow) {
	changed := r.lanes.NoteErasures(state.Erasures)
	if changed { // An operator may have set the bit of an event that is not fetched yet.
		r.cursor.ForgetSpans()
	}
	r.since = queue.MomentOf(state.Since)
	// A new loop resumes the sweep (the scan for missed events) at the stored position.
	if l.statesPolledAt.IsZero() {
		r.swept[fetch.History] = state.Swept
	}
	if state.FirstRetryAt.Valid && r.retries.None() {
		r.retries.Restart(time.Now())
	}
	if state.Onward && (!r.replayRequested || l.redriven || r.paused && !state.Paused) {
		r.lanes.Unload() // Replayed events must come before those that are already queued.
	}
	backfilling := state.Walking || !slices.Equal(state.Patterns, r.Patterns)
	if r.backfilling && !backfilling {
		r.restart()
		l.stamper.Review()
	}
	r.replayRequested = state.Onward
	r.backfilling = backfilling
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
	l.log.Info().Str("subscriber", r.Name).Msg(event)
}
