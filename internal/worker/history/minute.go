// Package history writes down what operators ask about and the events themselves do not say: failed
// attempts, what happened in each minute, and which event types there are.
//
// Each worker has a [Recorder]. The rows are for people: if the database is away for long, or an
// outage fills the memory, some are missing, and no delivery waits for them.
package history

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Minute is what workers did in one minute. The zero value is a minute in which nothing happened.
type Minute struct {
	Published int64 `json:"published,omitempty"`
	// Age has how old events were when a handler first got them.
	Age Histogram `json:"age,omitempty"`
	// Took has how long calls of handlers took, by subscriber.
	Took map[string]Histogram `json:"took,omitempty"`
	// Calls counts the calls of handlers by event type and subscriber. The subscriber is empty if
	// nobody subscribes to the type.
	Calls map[string]map[string]Calls `json:"calls,omitempty"`
	// Away has the subscribers whose receivers were away at the end.
	Away map[string]Away `json:"away,omitempty"`
	// Retries has the delays after the first failed attempt, the second, and so on, in seconds.
	// After the last one an event is given up.
	Retries []float64 `json:"retries,omitempty"`
}

// RetriesLeft returns how long the attempts after the next one take, by the number of failures so
// far, from 1 on. In microseconds.
func (m *Minute) RetriesLeft() []int64 {
	left := make([]int64, len(m.Retries))
	for i := len(left) - 2; i >= 0; i-- {
		left[i] = left[i+1] + int64(m.Retries[i+1]*1e6)
	}
	return left
}

// Calls counts calls of handlers.
type Calls struct {
	All    int64 `json:"all"`
	Failed int64 `json:"failed,omitempty"`
}

// Away says since when a receiver is away, and its latest error.
type Away struct {
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
	// Event and Aggregate say whose error that is, so that an erasure finds it.
	Event     int64     `json:"event,omitempty"`
	Aggregate uuid.UUID `json:"aggregate,omitzero"`
}

// maxTypes is how many event types a minute tells apart. The others count as [OtherTypes]: a
// publisher that invents types must not fill the memory.
const maxTypes = 500

// OtherTypes stands for the event types beyond those that a minute tells apart.
const OtherTypes = ""

// call counts one call of a handler.
func (m *Minute) call(eventType, subscriber string, took time.Duration, failed bool) {
	if m.Calls == nil {
		m.Calls = make(map[string]map[string]Calls)
		m.Took = make(map[string]Histogram)
	}
	of := m.Calls[eventType]
	if of == nil {
		if len(m.Calls) >= maxTypes {
			eventType = OtherTypes
		}
		of = m.Calls[eventType]
		if of == nil {
			of = make(map[string]Calls)
			m.Calls[eventType] = of
		}
	}
	n := of[subscriber]
	n.All++
	if failed {
		n.Failed++
	}
	of[subscriber] = n
	if subscriber == "" {
		return
	}
	if m.Took[subscriber] == nil {
		m.Took[subscriber] = make(Histogram)
	}
	m.Took[subscriber].Add(took)
}

// Merge adds what another worker did.
func (m *Minute) Merge(other Minute) {
	m.Published += other.Published
	m.Age = m.Age.Merge(other.Age)
	for subscriber, took := range other.Took {
		if m.Took == nil {
			m.Took = make(map[string]Histogram)
		}
		m.Took[subscriber] = m.Took[subscriber].Merge(took)
	}
	for eventType, of := range other.Calls {
		if m.Calls == nil {
			m.Calls = make(map[string]map[string]Calls)
		}
		if m.Calls[eventType] == nil {
			m.Calls[eventType] = make(map[string]Calls)
		}
		for subscriber, n := range of {
			sum := m.Calls[eventType][subscriber]
			m.Calls[eventType][subscriber] = Calls{sum.All + n.All, sum.Failed + n.Failed}
		}
	}
	for subscriber, away := range other.Away {
		if m.Away == nil {
			m.Away = make(map[string]Away)
		}
		if first, there := m.Away[subscriber]; !there || away.Since.Before(first.Since) {
			m.Away[subscriber] = away
		}
	}
}

// Histogram counts durations. Its keys are buckets, four for each doubling, from 1 µs on.
type Histogram map[int]int64

// Add counts a duration.
func (h Histogram) Add(d time.Duration) { h[bucket(d)]++ }

// Merge returns the sum of two histograms, in h if there is one.
func (h Histogram) Merge(other Histogram) Histogram {
	if h == nil && other != nil {
		return maps.Clone(other)
	}
	for b, n := range other {
		h[b] += n
	}
	return h
}

// Quantile returns the duration below which a part of all lies, such as 0.99, to about a tenth. It
// is 0 for an empty histogram.
func (h Histogram) Quantile(q float64) time.Duration {
	var all int64
	for _, n := range h {
		all += n
	}
	left := q * float64(all)
	for _, b := range slices.Sorted(maps.Keys(h)) {
		n := float64(h[b])
		if left <= n && n > 0 {
			from := lower(b)
			to := lower(b + 1)
			return from + time.Duration(left/n*float64(to-from))
		}
		left -= n
	}
	return 0
}

func bucket(d time.Duration) int {
	us := uint64(max(1, d.Microseconds()))
	octave := bits.Len64(us) - 1
	return 4*octave + int(us<<2>>octave)&3
}

// lower returns where a bucket begins.
func lower(b int) time.Duration {
	octave := b / 4
	quarter := b % 4
	return time.Duration(4+quarter) * time.Microsecond << octave / 4
}
