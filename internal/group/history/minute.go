// Package history records information for operators that the events themselves do not contain:
// failed attempts, per-minute statistics, and the event types in use.
//
// Each worker has a [Recorder]. Recording is best effort and never delays a delivery. Rows are lost
// if the database is unavailable for long, or if a flood of failures fills the queue.
package history

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Minute holds the workers' statistics for one minute. The zero value is a minute without activity.
type Minute struct {
	Published int64 `json:"published,omitempty"`
	// Age is the distribution of the events' ages at the start of their first attempt.
	Age Histogram `json:"age,omitempty"`
	// Took is the distribution of handler durations, by subscriber.
	Took map[string]Histogram `json:"took,omitempty"`
	// Calls counts handler calls by event type and then by subscriber. The subscriber's name is
	// empty for a type without subscribers.
	Calls map[string]map[string]Calls `json:"calls,omitempty"`
	// Away lists the subscribers whose receivers were unavailable (circuit breaker open) at the
	// minute's last write.
	Away map[string]Away `json:"away,omitempty"`
}

// Calls counts handler calls.
type Calls struct {
	All    int64 `json:"all"`
	Failed int64 `json:"failed,omitempty"`
}

// Away describes an unavailable receiver: when the outage began, and the latest error.
type Away struct {
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
	// Event and Aggregate identify the event that caused the error. Reason can quote that event's
	// data, so an erasure must be able to find it.
	Event     int64     `json:"event,omitempty"`
	Aggregate uuid.UUID `json:"aggregate,omitzero"`
	// Paused is true during a long pause that the receiver has requested. Readers ignore such an
	// entry: the worker's report has the pause too, and does not outlive it.
	Paused bool `json:"paused,omitzero"`
}

// maxTypes is the number of event types that a minute counts separately. The rest count as
// [OtherTypes], so that a publisher that keeps inventing types cannot exhaust the memory.
const maxTypes = 500

// OtherTypes is the key in [Minute.Calls] for all event types beyond the limit.
const OtherTypes = ""

// addCall counts one handler call.
func (m *Minute) addCall(eventType, subscriber string, took time.Duration, failed bool) {
	if m.Calls == nil {
		m.Calls = make(map[string]map[string]Calls)
		m.Took = make(map[string]Histogram)
	}
	bySubscriber := m.Calls[eventType]
	if bySubscriber == nil {
		if len(m.Calls) >= maxTypes {
			eventType = OtherTypes
		}
		bySubscriber = m.Calls[eventType]
		if bySubscriber == nil {
			bySubscriber = make(map[string]Calls)
			m.Calls[eventType] = bySubscriber
		}
	}

	n := bySubscriber[subscriber]
	n.All++
	if failed {
		n.Failed++
	}
	bySubscriber[subscriber] = n
	if subscriber == "" {
		return
	}
	if m.Took[subscriber] == nil {
		m.Took[subscriber] = make(Histogram)
	}
	m.Took[subscriber].Add(took)
}

// Merge adds the statistics of other to m. For an unavailable receiver it keeps the earlier outage.
func (m *Minute) Merge(other Minute) {
	m.Published += other.Published
	m.Age = m.Age.Merge(other.Age)
	for subscriber, took := range other.Took {
		if m.Took == nil {
			m.Took = make(map[string]Histogram)
		}
		m.Took[subscriber] = m.Took[subscriber].Merge(took)
	}
	for eventType, bySubscriber := range other.Calls {
		if m.Calls == nil {
			m.Calls = make(map[string]map[string]Calls)
		}
		if m.Calls[eventType] == nil {
			m.Calls[eventType] = make(map[string]Calls)
		}
		for subscriber, n := range bySubscriber {
			sum := m.Calls[eventType][subscriber]
			m.Calls[eventType][subscriber] = Calls{sum.All + n.All, sum.Failed + n.Failed}
		}
	}
	for subscriber, away := range other.Away {
		if m.Away == nil {
			m.Away = make(map[string]Away)
		}
		if first, exists := m.Away[subscriber]; !exists || away.Since.Before(first.Since) {
			m.Away[subscriber] = away
		}
	}
}

// Histogram counts durations in logarithmic buckets. The keys are bucket numbers, starting at 1 µs
// with four buckets per doubling.
type Histogram map[int]int64

// Add counts a duration.
func (h Histogram) Add(d time.Duration) { h[bucket(d)]++ }

// Merge returns the sum of h and other. It modifies h, unless h is nil.
func (h Histogram) Merge(other Histogram) Histogram {
	if h == nil && other != nil {
		return maps.Clone(other)
	}
	for b, n := range other {
		h[b] += n
	}
	return h
}

// Quantile estimates the q-quantile, such as 0.99, to within about 10%. It returns 0 for an empty
// histogram.
func (h Histogram) Quantile(q float64) time.Duration {
	var all int64
	for _, n := range h {
		all += n
	}
	left := q * float64(all)
	for _, b := range slices.Sorted(maps.Keys(h)) {
		n := float64(h[b])
		if left <= n && n > 0 {
			from := lowerBound(b)
			to := lowerBound(b + 1)
			return from + time.Duration(left/n*float64(to-from))
		}
		left -= n
	}
	return 0
}

// bucket returns the bucket of d. The highest set bit selects the doubling, and the next two bits
// select the quarter within it.
func bucket(d time.Duration) int {
	us := uint64(max(1, d.Microseconds()))
	octave := bits.Len64(us) - 1
	return 4*octave + int(us<<2>>octave)&3
}

// lowerBound returns the shortest duration in bucket b.
func lowerBound(b int) time.Duration {
	octave := b / 4
	quarter := b % 4
	return time.Duration(4+quarter) * time.Microsecond << octave / 4
}
