package status

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// SubscriberStatus is the health and the backlog of one subscriber, as part of an [Overview].
type SubscriberStatus struct {
	// Name is the subscriber's name. In a named group it has the form "group/name".
	Name string
	// PausedAt is when the subscriber was paused, or nil if it is not paused.
	PausedAt *time.Time
	// HeldUntil is set while a command, such as a replay, holds the subscriber. The hold expires
	// then, unless the command is still running.
	HeldUntil *time.Time
	// AwaySince is when the subscriber's circuit breaker opened, or when its receiver began to
	// refuse every call. It is nil if the receiver is available.
	AwaySince *time.Time
	// Reason is the error that opened the circuit breaker, or says that the receiver wants a pause.
	Reason string
	// FailsSince is the time since which every attempt has failed. It is nil if some succeed, or if
	// fewer than three have failed.
	FailsSince *time.Time
	// Failing counts the events that have failed and will be retried.
	Failing int64
	// Dead counts the subscriber's dead letters.
	Dead int64
	// Waiting counts the undelivered events that have not failed. For the only subscriber of an
	// outbox, it also includes the retrying events.
	Waiting int64
	// BehindSince is when the oldest event counted in Lacks occurred, or nil if there is none.
	BehindSince *time.Time
	// Calls counts the handler calls of the last hour.
	Calls Calls
	// Took95 is the 95th percentile of the handler's duration in the last five minutes.
	Took95 time.Duration
	// Types lists the event types that workers have seen for this subscriber.
	Types []string

	// Group is the name of the subscriber's group, or "" for the unnamed group.
	Group string
	// Lacks counts all events that the subscriber has yet to receive, excluding dead letters.
	Lacks states.Number
	// Missing is true if the subscriber is registered, but the group's current or most recent
	// workers do not run it.
	Missing bool
	// Started is the progress of the subscriber's backfill, from 0 to 1, or nil if none is running.
	// A backfill scans the table for the subscriber's events before delivery begins: at the first
	// start, or after an absence.
	Started *float64
	// RateLimit is the sum of the workers' adaptive rate limits in calls per second, or 0 if no worker
	// limits itself. RateLimitStatus is the HTTP status that caused it, such as "429", if known.
	RateLimit       float64
	RateLimitStatus string
	// Withdrawn counts those of Dead that an operator has withdrawn.
	Withdrawn int64
	// Replaying is true if the subscriber has outstanding deliveries of a replay or resend.
	Replaying bool
	// ReceiverPausedUntil is the end of a [ReceiverPause], or nil if there is none.
	ReceiverPausedUntil *time.Time

	pauses []workerPause // the pauses that the receiver has requested, the longest first

	ownPoller     bool          // a placeholder for the service's pre-Outbox poller; see [groups.OwnPoller]
	down          bool          // the subscriber's group has no worker
	betweenRuns   bool          // see [Group].BetweenRuns
	failing, dead states.Number // Failing and Dead, with their lower-bound flags
	late          *lateEvent    // nil unless the subscriber lags by more than slowAfter
}

// addSubscribers fills in the status of each subscriber, both in its group and in o.Subscribers.
func (o *Overview) addSubscribers(f *facts, types []eventsdb.OutboxType, partitions map[int64]int32) {
	for i := range o.Groups {
		g := &o.Groups[i]
		for _, m := range f.MembersWhere(func(m *states.Member) bool { return m.Registered && m.GroupName == g.Name }) {
			s := o.subscriberStatus(m, g, f, types)
			overdue := f.PerSubscriber[m.Name].LongestDue
			if s.isActive() && overdue.Age(o.At) > slowAfter {
				s.late = locateLate(g, overdue, partitions[overdue.ID], s.Calls.All.Now() == 0)
			}
			g.Subscribers = append(g.Subscribers, s)
		}
		o.Subscribers = append(o.Subscribers, g.Subscribers...)
	}
	slices.SortStableFunc(o.Subscribers, func(a, b SubscriberStatus) int { return b.severity() - a.severity() })
}

// subscriberStatus builds the status of m from the event counts and the rates.
func (o *Overview) subscriberStatus(m *states.Member, g *Group, f *facts, types []eventsdb.OutboxType) SubscriberStatus {
	t := f.PerSubscriber[m.Name]
	s := SubscriberStatus{
		Name:        m.Name,
		Group:       g.Name,
		PausedAt:    pgvalue.FiniteOrNil(m.PausedAt),
		HeldUntil:   pgvalue.FiniteOrNil(m.HeldUntil),
		Missing:     m.Missing,
		Took95:      o.Rates.Took95[m.Name],
		Failing:     t.Retrying,
		Dead:        t.Dead,
		Waiting:     t.Pending + t.Held,
		Lacks:       t.Backlog(),
		BehindSince: t.Oldest.TimeOrNil(),
		down:        len(g.Owners) == 0 && !o.Standby,
		betweenRuns: g.BetweenRuns,
		failing:     states.Number{N: t.Retrying, AtLeast: t.RetryingCapped},
		dead:        states.Number{N: t.Dead, AtLeast: t.DeadCapped},
	}
	s.Withdrawn = f.withdrawnOf(m.Name)
	s.Replaying = slices.Contains(f.Replayed, m.Name)
	s.addLimits(g)
	s.ownPoller = g.OwnPoller && m.OwnPoller
	if f.IsOnlySubscriber(m.Name) {
		s.Waiting = t.Undelivered
	}
	if m.Walked != nil && !s.down && !s.Missing {
		// Walked is the id that the backfill has reached.
		first := float64(f.IDs.FirstID)
		last := float64(f.IDs.LastID)
		progress := (float64(*m.Walked) - first + 1) / (last - first + 1)
		s.Started = new(min(1, max(0, progress)))
	}

	if c := o.Rates.Subscribers[m.Name]; c != nil {
		s.Calls = *c
	}
	if streak := o.Rates.streaks[m.Name]; streak.isOutage(f.UsedAttempts[m.Name]) {
		s.FailsSince = &streak.since
	}
	if breaker, open := o.Rates.openBreakers[m.Name]; open && !s.Missing {
		s.AwaySince = new(breaker.Since.UTC())
		s.Reason = cmp.Or(breaker.Reason, "the error was deleted with its event")
	}
	s.addPauses(g, o.At)
	for _, t := range types {
		if slices.Contains(t.Subscribers, m.Name) {
			s.Types = append(s.Types, t.EventType)
		}
	}
	return s
}

// partitionsOfLateEvents returns the partition of each subscriber's late event, by the event's id.
func (o *Overview) partitionsOfLateEvents(ctx context.Context, f *facts) (map[int64]int32, error) {
	var ids []int64
	for _, m := range f.Members {
		overdue := f.PerSubscriber[m.Name].LongestDue
		if overdue.Age(o.At) > slowAfter {
			ids = append(ids, overdue.ID)
		}
	}
	if len(ids) == 0 {
		return nil, nil
	}
	partitions, err := f.Queries.PartitionsOfEvents(ctx, ids)
	byID := make(map[int64]int32)
	for i, partition := range partitions {
		byID[ids[i]] = partition
	}
	return byID, err
}

// locateLate finds the worker that holds the partition of a late event. idle is true if no call of
// the handler has returned in the last minute.
func locateLate(g *Group, event states.EventTime, partition int32, idle bool) *lateEvent {
	late := &lateEvent{EventTime: event, Partition: partition, Stuck: idle}
	holdsPartition := func(o Owner) bool { return o.partitionMask&(1<<late.Partition) != 0 }
	if i := slices.IndexFunc(g.Owners, holdsPartition); i >= 0 {
		late.Worker = new(g.Owners[i])
		justConnected := g.Owners[i].connectedWithin(slowAfter)
		late.Stuck = idle && !justConnected
	}
	return late
}

// DeadNumber returns the count of dead letters, and whether it is a lower bound.
func (s *SubscriberStatus) DeadNumber() states.Number { return s.dead }

// isActive reports whether the subscriber should be handling its events now.
func (s *SubscriberStatus) isActive() bool {
	return !s.down && !s.Missing && !s.isSuspended() && s.Started == nil
}

// State returns a short description of the subscriber's health, such as "ok" or "behind", and its
// severity. Pass [Overview].At as now.
func (s *SubscriberStatus) State(now time.Time) (string, Verdict) {
	switch {
	case s.ownPoller:
		return "your own poller", Well
	case s.Missing:
		return "missing", Warn
	case s.PausedAt != nil:
		return "paused since " + words.Clock(*s.PausedAt, now), Warn
	case s.HeldUntil != nil:
		return "held by a command", Warn
	case s.down && !s.betweenRuns:
		return "no worker", Bad
	case s.Started != nil:
		return "starting, " + percent(*s.Started), Warn
	case s.AwaySince != nil:
		return "unavailable since " + words.Clock(*s.AwaySince, now), Bad
	case s.late != nil && s.late.Stuck && !s.late.Explained:
		return "stuck", Bad
	case s.isThrottled():
		return "throttled to " + formatRate(s.RateLimit) + "/s", Warn
	case s.FailsSince != nil && s.Failing > 0:
		return "fails since " + words.Minute(*s.FailsSince), Bad
	case s.Failing > 0:
		return "fails " + s.failing.Of("event"), Warn
	case s.late != nil:
		return "behind", Warn
	case s.Dead > s.Withdrawn:
		return states.Number{N: s.Dead - s.Withdrawn, AtLeast: s.dead.AtLeast}.Of("dead letter"), Warn
	case s.Dead > 0:
		return s.dead.String() + " withdrawn", Warn
	case s.Replaying:
		return "replaying", Well
	case s.betweenRuns:
		return "between runs", Well
	}
	return "ok", Well
}

// severity ranks the subscriber's verdict, from 0 for [Well] to 2 for [Bad].
func (s *SubscriberStatus) severity() int {
	_, verdict := s.State(time.Time{})
	return slices.Index([]Verdict{Well, Warn, Bad}, verdict)
}

// addLimits sums up the rate limits that the workers of g report for s.
func (s *SubscriberStatus) addLimits(g *Group) {
	for _, w := range g.Owners {
		limit := w.limitOf(s.Name)
		s.RateLimit += limit.Rate
		s.RateLimitStatus = cmp.Or(s.RateLimitStatus, limit.Status)
	}
}

// addPauses records the pauses that the workers of g report for s.
func (s *SubscriberStatus) addPauses(g *Group, now time.Time) {
	s.pauses = pausesOf(g.Owners, s.Name, s.PausedAt != nil, now)
	if len(s.pauses) == 0 {
		return
	}
	longest := s.pauses[0]
	s.ReceiverPausedUntil = &longest.Until
	s.AwaySince = cmp.Or(s.AwaySince, &longest.Since)
	s.Reason = cmp.Or(s.Reason, "the receiver has asked for a pause")
}

// isThrottled reports whether events wait for an adaptive rate limit.
func (s *SubscriberStatus) isThrottled() bool {
	return s.RateLimit > 0 && s.Lacks.N > 0 && s.isActive()
}

// lateEvent is the event that has been due the longest for an active subscriber.
type lateEvent struct {
	states.EventTime
	Partition int32
	Worker    *Owner // the worker that holds the partition, or nil
	Stuck     bool   // no handler call has returned in the last minute
	Explained bool   // an incident, a worker fault or a rate limit is the known cause
}

// slowAfter is how long an event may be due before the lag is reported as a problem.
const slowAfter = time.Minute

// isSuspended reports whether a pause or an open circuit breaker holds up all events of s.
func (s *SubscriberStatus) isSuspended() bool {
	return s.PausedAt != nil || s.HeldUntil != nil || s.AwaySince != nil
}
