package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/worker/history"
)

// RateMinutes is how many minutes [Rates] have. The last one is the last 60 seconds.
const RateMinutes = 60

// Series has a value for each minute of an hour.
type Series [RateMinutes]float64

// Now returns the value of the last minute.
func (s *Series) Now() float64 { return s[RateMinutes-1] }

// Calls counts calls of handlers by minute.
type Calls struct{ All, Failed Series }

// Rates say what happened in the last hour, minute by minute. Workers write them down every 5 s.
type Rates struct {
	Since     time.Time // when the first minute begins
	Published Series
	Failed    Series // attempts
	// Age50 and Age99 say how old events were when a handler first got them: half of them, and 99
	// %. In seconds.
	Age50, Age99 Series
	// Subscribers and Types have the calls of handlers, by subscriber and by event type.
	Subscribers map[string]*Calls
	Types       map[string]*Calls
	// Took95 says how long 95 % of the calls of each subscriber took, in the last five minutes.
	Took95 map[string]time.Duration
	// LastAt is the last minute in which a worker did something; zero: not in the last hour.
	LastAt time.Time

	openBreakers        map[string]history.Away // in the last two minutes
	failsSince  map[string]time.Time    // since when all calls of a subscriber have failed; zero: some have not
	retryTimeLeft []int64                 // see [history.Minute].Retries, summed up from the end, in µs
	retryTimeLeftBySubscriber   map[string][]int64      // the same by subscriber: groups can differ
}

func readRates(ctx context.Context, q *eventsdb.Queries, now time.Time) (*Rates, error) {
	since := now.Truncate(time.Minute).Add(-(RateMinutes - 1) * time.Minute)
	rows, err := q.Minutes(ctx, pgtype.Timestamptz{Time: since, Valid: true})
	if err != nil {
		return nil, fmt.Errorf("read the rates: %w", err)
	}
	var minutes [RateMinutes]history.Minute
	r := &Rates{Since: since, Subscribers: make(map[string]*Calls), Types: make(map[string]*Calls), Took95: make(map[string]time.Duration), failsSince: make(map[string]time.Time)}
	r.openBreakers = make(map[string]history.Away)
	r.retryTimeLeftBySubscriber = make(map[string][]int64)
	for _, row := range rows {
		i := int(row.Minute.Time.Sub(since) / time.Minute)
		var m history.Minute
		if err := json.Unmarshal(row.Counts, &m); err != nil || i < 0 || i >= RateMinutes {
			continue // of a worker of another version, or whose clock is wrong
		}
		minutes[i].Merge(m)
		r.LastAt = row.Minute.Time.UTC()
		if len(m.Retries) > 0 {
			r.retryTimeLeft = m.RetriesLeft()
			for subscriber := range m.Took {
				r.retryTimeLeftBySubscriber[subscriber] = r.retryTimeLeft
			}
		}
	}
	for i := range minutes {
		r.addMinute(i, &minutes[i])
	}
	for subscriber, c := range r.Subscribers {
		r.failsSince[subscriber] = c.failsSince(since)
	}
	r.fillCurrentMinute(now)
	r.addRecent(minutes[:])
	return r, nil
}

// addMinute takes in what all workers did in a minute.
func (r *Rates) addMinute(i int, m *history.Minute) {
	r.Published[i] = float64(m.Published)
	r.Age50[i] = m.Age.Quantile(.5).Seconds()
	r.Age99[i] = m.Age.Quantile(.99).Seconds()
	for eventType, perSubscriber := range m.Calls {
		for subscriber, n := range perSubscriber {
			for _, total := range []*Calls{callsFor(r.Types, eventType), callsFor(r.Subscribers, subscriber)} {
				total.All[i] += float64(n.All)
				total.Failed[i] += float64(n.Failed)
			}
			r.Failed[i] += float64(n.Failed)
		}
	}
}

func callsFor(byName map[string]*Calls, name string) *Calls {
	if byName[name] == nil {
		byName[name] = &Calls{}
	}
	return byName[name]
}

// fillCurrentMinute adds to the current minute what is missing of it, from the minute before. So it has the
// last 60 seconds.
func (r *Rates) fillCurrentMinute(now time.Time) {
	const last = RateMinutes - 1
	missing := 1 - now.Sub(now.Truncate(time.Minute)).Minutes()
	all := []*Series{&r.Published, &r.Failed}
	for _, byName := range []map[string]*Calls{r.Types, r.Subscribers} {
		for c := range maps.Values(byName) {
			all = append(all, &c.All, &c.Failed)
		}
	}
	for _, s := range all {
		s[last] += missing * s[last-1]
	}
	for _, s := range []*Series{&r.Age50, &r.Age99} {
		if s[last] == 0 {
			s[last] = s[last-1]
		}
	}
}

// addRecent takes in what only the last minutes say.
func (r *Rates) addRecent(minutes []history.Minute) {
	var recent history.Minute
	for _, m := range minutes[len(minutes)-5:] {
		recent.Merge(history.Minute{Took: m.Took})
	}
	for subscriber, took := range recent.Took {
		r.Took95[subscriber] = took.Quantile(.95)
	}
	for _, m := range minutes[len(minutes)-2:] { // a minute says nothing about a group that has not written it yet
		for _, perSubscriber := range m.Calls {
			for subscriber := range perSubscriber {
				delete(r.openBreakers, subscriber)
			}
		}
		maps.Copy(r.openBreakers, m.Away)
	}
}

func (r *Rates) retryTimeLeftOf(subscriber string) []int64 {
	if left, known := r.retryTimeLeftBySubscriber[subscriber]; known {
		return left
	}
	return r.retryTimeLeft
}

// failsSince returns since when all calls of a subscriber have failed, to the minute; zero: they
// have not.
func (c *Calls) failsSince(start time.Time) (since time.Time) {
	for i := RateMinutes - 1; i >= 0; i-- {
		switch {
		case c.All[i] == 0:
		case c.Failed[i] < c.All[i]:
			return since
		default:
			since = start.Add(time.Duration(i) * time.Minute)
		}
	}
	return since
}

// MaxAttempts returns how many attempts an event has, as the workers were set up last; 0: not
// known.
func (r *Rates) MaxAttempts() int { return r.MaxAttemptsOf("") }

// MaxAttemptsOf is [Rates.MaxAttempts] for the workers of one subscriber.
func (r *Rates) MaxAttemptsOf(subscriber string) int {
	if left := r.retryTimeLeftOf(subscriber); len(left) > 0 {
		return len(left) + 1
	}
	return 0
}
