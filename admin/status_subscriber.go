package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// SubscriberStatus says how a subscriber is.
type SubscriberStatus struct {
	Name      string
	PausedAt  *time.Time // nil: it is not paused
	AwaySince *time.Time // nil: its receiver is there
	Reason    string     // the error that showed that it is away
	// FailsSince is since when all its attempts have failed; nil: some succeed.
	FailsSince *time.Time
	Failing    int64 // events that failed and will be tried again
	Dead       int64
	// Waiting counts the events that it has yet to get without having failed.
	// Of an only subscriber it counts all that is not published.
	Waiting int64
	// BehindSince is when the oldest event occurred that it has yet to get.
	BehindSince *time.Time
	Calls       Calls
	Took95      time.Duration
	Types       []string // the event types that it gets, as workers saw them

	Group string // empty: the unnamed group
	// Lacks counts all events that it has yet to get, dead letters aside.
	Lacks Number
	// Missing says that its group runs without it, or did so last.
	Missing bool
	// Started is how far a worker has searched the table for its events, from 0 to 1. The search
	// precedes its first event, also after a return or a change of types. nil: none is under way.
	Started *float64

	ownPoller     bool
	down          bool // its group has no worker
	failing, dead Number
	late          *lateEvent
}

// lateEvent is the event that a running subscriber should have handled longest ago.
type lateEvent struct {
	eventTime
	partition int32
	worker    *Owner // nil: the partition has none
	stuck     bool   // no call of the subscriber ends
	explained bool   // a problem of the database or of the worker is the cause
}

// slowAfter is how long an event may be due before it is a problem.
const slowAfter = time.Minute

// addSubscribers fills in how each subscriber is: first those that have a problem.
func (o *Overview) addSubscribers(ctx context.Context, f *statusFacts) (err error) {
	for i := range o.Groups {
		g := &o.Groups[i]
		for _, m := range f.membersWhere(func(m *member) bool { return m.Registered && m.GroupName == g.Name }) {
			s := o.subscriberStatus(m, g, f)
			if overdue := f.subscribers[m.Name].longestDue; s.isActive() && overdue.age(o.At) > slowAfter {
				s.late, err = locateLate(ctx, f.q, g, overdue)
				if err != nil {
					return err
				}
				s.late.stuck = s.Calls.All.Now() == 0 && (s.late.worker == nil || !s.late.worker.connectedWithin(slowAfter))
			}
			g.Subscribers = append(g.Subscribers, s)
		}
		o.Subscribers = append(o.Subscribers, g.Subscribers...)
	}
	slices.SortStableFunc(o.Subscribers, func(a, b SubscriberStatus) int { return b.severity() - a.severity() })
	return nil
}

func (o *Overview) subscriberStatus(m *member, g *Group, f *statusFacts) SubscriberStatus {
	t := f.subscribers[m.Name]
	s := SubscriberStatus{
		Name: m.Name, Group: g.Name, PausedAt: finiteOrNil(m.PausedAt), Missing: m.missing, Took95: o.Rates.Took95[m.Name],
		Failing: t.retrying, Dead: t.dead, Waiting: t.pending + t.held, Lacks: t.backlog(), BehindSince: t.oldest.timeOrNil(),
		down: len(g.Owners) == 0 && !o.Standby, failing: Number{t.retrying, t.retryingCapped}, dead: Number{t.dead, t.deadCapped},
	}
	s.ownPoller = g.OwnPoller && m.OwnPoller
	if f.isOnlySubscriber(m.Name) {
		s.Waiting = t.undelivered
	}
	if m.Walked != nil && !s.down && !s.Missing {
		first := float64(f.ids.FirstID)
		last := float64(f.ids.LastID)
		s.Started = new(min(1, max(0, (float64(*m.Walked)-first+1)/(last-first+1))))
	}
	if c := o.Rates.Subscribers[m.Name]; c != nil {
		s.Calls = *c
	}
	if since := o.Rates.failsSince[m.Name]; !since.IsZero() {
		s.FailsSince = &since
	}
	if breaker, open := o.Rates.openBreakers[m.Name]; open && !s.Missing {
		s.AwaySince = new(breaker.Since.UTC())
		s.Reason = cmp.Or(breaker.Reason, "the error was deleted with its event")
	}
	for _, t := range f.types {
		if slices.Contains(t.Subscribers, m.Name) {
			s.Types = append(s.Types, t.EventType)
		}
	}
	return s
}

// locateLate finds the worker that should have handled an event.
func locateLate(ctx context.Context, q *eventsdb.Queries, g *Group, event eventTime) (late *lateEvent, err error) {
	late = &lateEvent{eventTime: event}
	late.partition, err = q.PartitionOfEvent(ctx, event.id)
	if err != nil {
		return nil, fmt.Errorf("find the partition of event %d: %w", event.id, err)
	}
	if i := slices.IndexFunc(g.Owners, func(o Owner) bool { return o.partitionMask&(1<<late.partition) != 0 }); i >= 0 {
		late.worker = &g.Owners[i]
	}
	return late, nil
}

// isActive reports whether the subscriber should be handling its events now.
func (s *SubscriberStatus) isActive() bool {
	return !s.down && !s.Missing && s.PausedAt == nil && s.AwaySince == nil && s.Started == nil
}

// State says in a few words how the subscriber is, and how bad that is. now is [Overview].At.
func (s *SubscriberStatus) State(now time.Time) (string, Verdict) {
	switch {
	case s.ownPoller:
		return "your own poller", Well
	case s.Missing:
		return "missing", Warn
	case s.PausedAt != nil:
		return "paused since " + words.Clock(*s.PausedAt, now), Warn
	case s.down:
		return "no worker", Bad
	case s.Started != nil:
		return "starting, " + percent(*s.Started), Warn
	case s.AwaySince != nil:
		return "unavailable since " + words.Clock(*s.AwaySince, now), Bad
	case s.late != nil && s.late.stuck && !s.late.explained:
		return "stuck", Bad
	case s.FailsSince != nil && s.Failing > 0:
		return "fails since " + s.FailsSince.Format("15:04"), Bad
	case s.Failing > 0:
		return "fails " + s.failing.Of("event"), Warn
	case s.late != nil:
		return "behind", Warn
	case s.Dead > 0:
		return s.dead.Of("dead letter"), Warn
	}
	return "ok", Well
}

func percent(fraction float64) string { return fmt.Sprintf("%d %%", int(100*fraction)) }

// severity is higher for a subscriber that needs more attention.
func (s *SubscriberStatus) severity() int {
	_, verdict := s.State(time.Time{})
	return slices.Index([]Verdict{Well, Warn, Bad}, verdict)
}

// statusOf returns the subscriber with a name, or nil.
func (o *Overview) statusOf(name string) *SubscriberStatus {
	if i := slices.IndexFunc(o.Subscribers, func(s SubscriberStatus) bool { return s.Name == name }); i >= 0 {
		return &o.Subscribers[i]
	}
	return nil
}
