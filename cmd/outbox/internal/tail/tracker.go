package tail

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/states"
)

const (
	// defaultOutcomeWait is how long to wait for a new event's outcome before printing the event,
	// so that most events need only one line.
	defaultOutcomeWait = 3 * pollInterval
	// maxTracked limits how many events are rechecked after they were printed. The oldest are
	// evicted first.
	maxTracked = 1000
	// maxCheckInterval is the longest time between two checks of a tracked event.
	maxCheckInterval = 5 * time.Second
)

// stateLine is one line of output: the state of an event, or of its delivery to one subscriber.
type stateLine struct {
	row        states.Event // the event, with this line's state and error
	subscriber string       // empty if the line is about the whole event
	at         time.Time    // when a change was seen; zero for a new event
	first      bool         // whether this is the event's first line, which shows its data
	event      *event.Event // the payload, loaded for the first line only
}

// tracker holds the events whose outcome can still change, by id. It does no I/O.
type tracker map[int64]*trackedEvent

type trackedEvent struct {
	since time.Time // when tracking began
	due   time.Time // when to check the event again
	// preexisting is set if the event is not new, so that only its changes are printed.
	preexisting bool
	// lastState is the most recently seen state, by subscriber.
	lastState map[string]string
	printed   bool
	// completesLate is set if a subscriber may receive the event after published_at, which is then
	// not the time of completion.
	completesLate bool
}

// add starts to track the events that are not tracked yet.
func (t tracker) add(ids []int64, preexisting bool, now time.Time) {
	for _, id := range ids {
		if t[id] == nil {
			t[id] = &trackedEvent{
				since:       now,
				due:         now,
				preexisting: preexisting,
				lastState:   make(map[string]string),
			}
		}
	}
}

// due returns the ids to check now, in ascending order.
func (t tracker) due(now time.Time) (ids []int64) {
	for id, e := range t {
		if !e.due.After(now) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// evict drops the oldest events above maxTracked. It keeps events that still await their first
// line.
func (t tracker) evict() {
	if len(t) <= maxTracked {
		return
	}
	var evictable []int64
	for id, e := range t {
		if len(e.lastState) > 0 {
			evictable = append(evictable, id)
		}
	}
	slices.Sort(evictable)
	for _, id := range evictable[:min(len(evictable), len(t)-maxTracked)] {
		delete(t, id)
	}
}

// update records rows as the current state of ids, and returns the changes that pass matches. A new
// event without an outcome is delayed by up to outcomeWait. An id without a row was deleted or
// filtered out, and is dropped.
func (t tracker) update(
	ids []int64,
	rows []states.Event,
	now time.Time,
	outcomeWait time.Duration,
	matches func(stateLine) bool,
) (lines []stateLine) {
	for _, id := range ids {
		i := slices.IndexFunc(rows, func(r states.Event) bool { return r.ID == id })
		if i < 0 {
			delete(t, id)
			continue
		}
		e := t[id]
		for _, s := range e.changes(rows[i], now, outcomeWait) {
			if !matches(s) {
				continue
			}
			if e.preexisting || e.printed {
				s.at = now
			}
			s.first = !e.printed
			e.printed = true
			lines = append(lines, s)
		}
		// The longer an event is tracked, the less often it is checked.
		e.due = now.Add(min(max(now.Sub(e.since)/4, pollInterval), maxCheckInterval))
		if rows[i].State == states.Published {
			delete(t, id)
		}
	}
	t.evict()
	return lines
}

// changes records the state in row, and returns the lines that differ from the previous state.
func (e *trackedEvent) changes(row states.Event, now time.Time, outcomeWait time.Duration) (changes []stateLine) {
	reportChanges := !e.preexisting || len(e.lastState) > 0
	if e.completesLate && row.State == states.Published {
		row.PublishedAt = &now
	}
	lines := stateLines(row)
	for _, s := range lines {
		state := fmt.Sprint(s.row.State, s.row.RetryCount, s.row.LastError)
		inProgress := s.row.State == states.Pending || s.row.State == states.Waiting
		switch {
		case inProgress && now.Sub(e.since) < outcomeWait && !e.preexisting:
			continue
		case e.lastState[s.subscriber] != state && reportChanges:
			changes = append(changes, s)
		}
		e.lastState[s.subscriber] = state
	}

	if len(row.LackedBy) > 0 && (row.PublishedAt != nil || lines[0].subscriber != "") {
		e.completesLate = true
	}
	maps.DeleteFunc(e.lastState, func(subscriber, _ string) bool {
		return !slices.ContainsFunc(lines, func(s stateLine) bool { return s.subscriber == subscriber })
	})
	return changes
}

// stateLines returns a line for each subscriber that has failed the event, or else one line for the
// whole event.
func stateLines(row states.Event) (lines []stateLine) {
	for _, l := range row.LackedBy {
		if l.State != states.Waiting {
			s := stateLine{row: row, subscriber: events.SubscriberLabel(l.Subscriber)}
			s.row.State = l.State
			s.row.RetryCount = l.RetryCount
			s.row.LastError = l.LastError
			s.row.NextRetryAt = l.NextRetryAt
			lines = append(lines, s)
		}
	}
	if len(lines) == 0 {
		return []stateLine{{row: row}}
	}
	return lines
}

// subscriberNames lists the subscribers that the line is about. It returns "" for all subscribers.
func (s stateLine) subscriberNames() string {
	if s.subscriber != "" {
		return s.subscriber
	}
	var names []string
	for _, l := range s.row.LackedBy {
		if l.Standing() == s.row.State {
			names = append(names, events.SubscriberLabel(l.Subscriber))
		}
	}
	return strings.Join(names, ", ")
}

// hasState reports whether the line matches a value of --state.
func (s stateLine) hasState(state states.State) bool {
	switch state {
	case states.Published:
		return s.row.PublishedAt != nil
	case states.Pending:
		return s.row.State == states.Pending || s.row.State == states.Waiting || s.row.State == states.Held
	}
	return s.row.State == state
}
