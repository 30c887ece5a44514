package delivery

import (
	"slices"
	"time"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// isReplayStart reports whether s was recorded by the query RecordReplayStart.
func (s subscription) isReplayStart() bool { return s.RecordedAt.Time.Equal(s.RegisteredAt.Time) }

// isSettled reports whether the event was neither unread nor owed at the start of a replay.
func (s subscription) isSettled() bool { return !(s.Unread && s.Unpublished) && !s.Owed }

// namesOf returns the names that a subscriber has had.
func (h *subscriptionHistory) namesOf(subscriber string) []string {
	names := []string{subscriber}
	for _, s := range h.subscriptionsOf(subscriber) {
		names = append(names, s.Name)
	}
	return names
}

// timesOf returns when operators have applied a verb to the event for a subscriber, oldest first.
func (h *subscriptionHistory) timesOf(verb, subscriber string) (times []time.Time) {
	names := h.namesOf(subscriber)
	for _, a := range h.event.Actions {
		if a.Verb == verb && slices.ContainsFunc(a.Subscribers, func(name string) bool { return slices.Contains(names, name) }) {
			times = append(times, a.DoneAt.Time)
		}
	}
	return times
}

// requestTimes returns when the resends and replays began that may have sent the event to a
// subscriber, or when a move has handed one over.
func (h *subscriptionHistory) requestTimes(subscriber string) []time.Time {
	times := h.timesOf(verbResend, subscriber)
	names := h.namesOf(subscriber)
	for _, r := range h.replays {
		if slices.Contains(names, r.Subscriber) && r.EndedAt.Time.After(h.event.OccurredAt) {
			times = append(times, r.BeganAt.Time)
		}
	}
	for _, s := range h.subscriptionsOf(subscriber) {
		if s.Owed && s.Inherited {
			times = append(times, s.RecordedAt.Time)
		}
	}
	return times
}

// mayHaveRepeated reports whether an operator may have resent or replayed the event to subscriber.
func (h *subscriptionHistory) mayHaveRepeated(subscriber string) bool {
	return len(h.requestTimes(subscriber)) > 0
}

// gotAnyway reports whether a subscriber may have received an event that is withdrawn since the
// given time. It can have had the type earlier, and have taken it back after the withdrawal.
func (h *subscriptionHistory) gotAnyway(subscriber eventsdb.SubscribersOfEventRow, withdrawnAt time.Time) bool {
	before := slices.DeleteFunc(h.subscriptionsOf(subscriber.Name), func(s subscription) bool {
		return s.RecordedAt.Time.After(withdrawnAt)
	})
	if n := len(before); n > 0 && !before[n-1].matches && !before[n-1].Owed {
		subscriber.Types = before[n-1].Types
		if h.verdictFor(subscriber, before).answer == Delivered {
			return true
		}
	}
	return h.replayedAnyway(subscriber.Name)
}

// replayedAnyway reports whether a replay of an earlier release may have sent the event after its
// withdrawal and discard. Such a replay skipped only dead letters, and did not record its start.
func (h *subscriptionHistory) replayedAnyway(subscriber string) bool {
	discards := h.timesOf(verbDiscard, subscriber)
	if len(discards) == 0 {
		return false
	}
	names := h.namesOf(subscriber)
	var began []time.Time
	for _, r := range h.replays {
		if slices.Contains(names, r.Subscriber) && r.BeganAt.Time.After(discards[len(discards)-1]) {
			began = append(began, r.BeganAt.Time)
		}
	}
	slices.SortFunc(began, time.Time.Compare)

	previous := discards[len(discards)-1]
	for _, at := range began {
		recordsStart := func(s subscription) bool {
			return s.isReplayStart() && s.RecordedAt.Time.After(previous) && !s.RecordedAt.Time.After(at)
		}
		if !slices.ContainsFunc(h.subscriptionsOf(subscriber), recordsStart) {
			return true
		}
		previous = at
	}
	return false
}

// fate is what has become of a delivery that was outstanding at some time.
type fate int

const (
	completed    fate = iota // only a success or a discard can have removed it
	perhapsEnded             // an operator has ended a later request, which may have included it
	ended
)

// fateOf returns the fate of the delivery that a subscriber had at the given time.
func (h *subscriptionHistory) fateOf(subscriber string, at time.Time) fate {
	ends := h.timesOf(verbEnd, subscriber)
	end := slices.IndexFunc(ends, at.Before)
	requests := h.requestTimes(subscriber)
	switch {
	case end < 0, !slices.ContainsFunc(requests, func(t time.Time) bool { return !t.After(at) }):
		return completed
	case slices.ContainsFunc(requests, func(t time.Time) bool { return t.After(at) && t.Before(ends[end]) }):
		return perhapsEnded
	}
	return ended
}
