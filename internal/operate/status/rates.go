package status

import (
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/history"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// RateMinutes is the number of minutes that [Rates] covers.
const RateMinutes = 60

// Series holds one value for each minute of the last hour, oldest first. The final value covers the
// last 60 seconds.
type Series [RateMinutes]float64

// Now returns the value for the last 60 seconds.
func (s *Series) Now() float64 { return s[RateMinutes-1] }

// Calls counts handler calls per minute. All includes the calls that are counted in Failed.
type Calls struct{ All, Failed Series }

// Rates holds the throughput and latency of the last hour, per minute. Workers record these
// statistics every 5 seconds.
type Rates struct {
	// Since is the start of the first minute of each Series.
	Since time.Time
	// Published counts the events that were published.
	Published Series
	// Failed counts the failed delivery attempts.
	Failed Series
	// Age50 and Age99 are the median and the 99th percentile of an event's age at its first handler
	// call, in seconds.
	Age50, Age99 Series
	// Subscribers and Types count the handler calls by subscriber and by event type.
	Subscribers map[string]*Calls
	Types       map[string]*Calls
	// Took95 is the 95th percentile of each subscriber's handler duration in the last five minutes.
	Took95 map[string]time.Duration
	// LastAt is the latest minute in which a worker was active, or zero if none was in the last
	// hour.
	LastAt time.Time

	// openBreakers holds the subscribers whose circuit breaker was open in the last two minutes.
	openBreakers map[string]history.Away
	// streaks holds the result of [Calls.streak] for each subscriber.
	streaks map[string]failureStreak
	// schedules holds each subscriber's retry schedule. The name "" is for failures that are stored
	// in events.outbox.
	schedules map[string]inspect.RetrySchedule
}

// readRates merges the statistics that all workers have written to events.outbox_minute.
func readRates(ctx context.Context, q *eventsdb.Queries, now time.Time) (*Rates, error) {
	since := now.Truncate(time.Minute).Add(-(RateMinutes - 1) * time.Minute)
	var rows []eventsdb.OutboxMinute
	var schedules map[string]inspect.RetrySchedule
	err := batch.Do(ctx,
		batch.Named("read the rates", batch.With(&rows, q.Minutes, pgtype.Timestamptz{Time: since, Valid: true})),
		batch.With(&schedules, inspect.ReadRetrySchedules, q),
	)
	if err != nil {
		return nil, err
	}

	var minutes [RateMinutes]history.Minute
	r := &Rates{
		Since:        since,
		Subscribers:  make(map[string]*Calls),
		Types:        make(map[string]*Calls),
		Took95:       make(map[string]time.Duration),
		schedules:    schedules,
		streaks:      make(map[string]failureStreak),
		openBreakers: make(map[string]history.Away),
	}
	for _, row := range rows {
		i := int(row.Minute.Time.Sub(since) / time.Minute)
		var m history.Minute
		if err := json.Unmarshal(row.Counts, &m); err != nil || i < 0 || i >= RateMinutes {
			continue // The row's worker runs another version, or its clock is wrong.
		}
		maps.DeleteFunc(m.Away, func(_ string, away history.Away) bool { return away.Paused })
		minutes[i].Merge(m)
		r.LastAt = row.Minute.Time.UTC()
	}

	for i := range minutes {
		r.addMinute(i, &minutes[i])
	}
	for subscriber, c := range r.Subscribers {
		r.streaks[subscriber] = c.streak(since)
	}
	r.fillCurrentMinute(now)
	r.addRecent(minutes[:])
	return r, nil
}

// addMinute stores the merged statistics m at index i of each series.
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

// callsFor returns byName[name], and creates the entry if needed.
func callsFor(byName map[string]*Calls, name string) *Calls {
	if byName[name] == nil {
		byName[name] = &Calls{}
	}
	return byName[name]
}

// fillCurrentMinute makes the incomplete current minute approximate the last 60 seconds, by adding
// the missing fraction of the previous minute. An empty percentile takes the previous minute's
// value.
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

// addRecent derives Took95 and openBreakers from the last few minutes.
func (r *Rates) addRecent(minutes []history.Minute) {
	var recent history.Minute
	for _, m := range minutes[len(minutes)-5:] {
		recent.Merge(history.Minute{Took: m.Took})
	}
	for subscriber, took := range recent.Took {
		r.Took95[subscriber] = took.Quantile(.95)
	}

	// Some workers may not have written the current minute's statistics yet. So a circuit breaker
	// that was open in the previous minute counts as closed only if the current minute has calls to
	// its subscriber and does not list the breaker as open.
	for _, m := range minutes[len(minutes)-2:] {
		for _, perSubscriber := range m.Calls {
			for subscriber := range perSubscriber {
				delete(r.openBreakers, subscriber)
			}
		}
		maps.Copy(r.openBreakers, m.Away)
	}
}

// scheduleOf returns the subscriber's retry schedule, or else the one for events.outbox.
func (r *Rates) scheduleOf(subscriber string) inspect.RetrySchedule {
	if s, known := r.schedules[subscriber]; known {
		return s
	}
	return r.schedules[""]
}

// failureStreak holds the calls since the latest minute that had a success.
type failureStreak struct {
	since        time.Time // the minute of the first call
	calls        int
	afterSuccess bool // false if the streak may have begun before the last hour
}

// streak returns the current streak. start is the time of the first minute of the series.
func (c *Calls) streak(start time.Time) (s failureStreak) {
	for i := RateMinutes - 1; i >= 0 && !s.afterSuccess; i-- {
		switch {
		case c.All[i] == 0:
		case c.Failed[i] < c.All[i]:
			s.afterSuccess = true
		default:
			s.since = start.Add(time.Duration(i) * time.Minute)
			s.calls += int(c.Failed[i])
		}
	}
	return s
}

// isOutage reports whether the streak is too long to be chance. attempts is how many the
// subscriber's retrying events have used. They reveal a long outage of a quiet subscriber, whose
// retries can be hours apart.
func (s failureStreak) isOutage(attempts int) bool {
	const enough = 3
	return s.calls >= enough || s.calls > 0 && !s.afterSuccess && attempts >= enough
}

// MaxAttemptsOf returns how many attempts an event gets before it becomes a dead letter, according
// to the configuration that workers reported last. The empty name stands for the whole event. It
// returns 0 if the number is unknown.
func (r *Rates) MaxAttemptsOf(subscriber string) int { return r.scheduleOf(subscriber).Attempts }
