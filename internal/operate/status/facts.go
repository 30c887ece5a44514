package status

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/operate/problem"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
)

// findIncidents returns the conditions of the database that hinder the workers, such as locks,
// read-only defaults and exhausted connection limits.
func (o *Overview) findIncidents(ctx context.Context, q *eventsdb.Queries, f *problem.Facts) ([]*incident.Incident, error) {
	if o.Standby {
		// Incidents must be diagnosed and fixed on the primary.
		return nil, nil
	}

	// A worker with several subscribers skips a locked event without reporting an error, and sets
	// its published_at later. So a delayed published_at also suggests a row lock.
	workers := incident.Workers{LockedEvent: f.Unstamped.LongestDue.Age(o.At) > problem.NoticeableDelay}
	for _, w := range o.Workers.Owners {
		if !slices.Contains(workers.Roles, w.User) {
			workers.Roles = append(workers.Roles, w.User)
		}
		workers.Audit = workers.Audit || w.report.Audit
		workers.LockedEvent = workers.LockedEvent || w.report.Fault.Kind == presence.LockedEvent
	}
	return incident.Find(ctx, q, workers)
}

// readFacts loads the facts that counting the backlog does not provide.
func readFacts(ctx context.Context, q *eventsdb.Queries, f *problem.Facts) (err error) {
	if f.Total.Dead > 0 {
		f.Dead, err = q.DeadEvents(ctx, ProblemsAtMost+1)
		if err != nil {
			return fmt.Errorf("read the dead letters: %w", err)
		}
		f.Withdrawn, err = f.NewestWithdrawn(ctx, ProblemsAtMost+1)
		if err != nil {
			return fmt.Errorf("find the withdrawn events: %w", err)
		}
	}
	f.Replayed, err = f.Replaying(ctx)
	if err != nil {
		return fmt.Errorf("find the running replays: %w", err)
	}
	f.IDs, err = q.EventIDRange(ctx)
	if err != nil {
		return fmt.Errorf("read the range of event ids: %w", err)
	}
	f.RowSecurity, err = q.RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}, Workers: true})
	if err != nil {
		return fmt.Errorf("check row-level security: %w", err)
	}
	return nil
}

// readProtection returns the zero value if the role may not read the declaration, and on a standby,
// because a read replica of production has an endpoint of its own.
func (o *Overview) readProtection(ctx context.Context, q *eventsdb.Queries) (schema.Protection, error) {
	readable, err := q.MayReadEndpoints(ctx)
	if err != nil || !readable || o.Standby {
		return schema.Protection{}, err
	}
	return schema.ReadProtection(ctx, q)
}

// readSuccessors returns the pairs of subscribers that look like a rename that nobody has declared.
func readSuccessors(ctx context.Context, q *eventsdb.Queries) ([]eventsdb.SuccessorsRow, error) {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return nil, err
	}
	return q.Successors(ctx)
}

// diagnose completes f from the overview, and sets the problems, verdict, headline and summary that
// follow from it.
func (o *Overview) diagnose(f *problem.Facts) {
	for i := range o.Groups {
		g := &o.Groups[i]
		g.writesBlocked = f.AllStopped()
		g.workersUnknown = o.Standby
		f.Groups = append(f.Groups, groupFacts(g))
	}
	f.At = o.At
	f.Standby = o.Standby
	f.SchemaVersion = o.SchemaVersion
	f.Notify = o.Notify
	f.Grouped = o.Grouped()
	f.NobodyDelivers = o.NobodyDelivers()
	f.Subscribers = convertAll(o.Subscribers, subscriberFacts)
	f.Owners = convertAll(o.Workers.Owners, Owner.facts)
	f.BlockedBy = blockerFacts(o.Workers.BlockedBy)
	f.HasStandby = len(o.Workers.StandingBy) > 0
	f.LastActiveAt = o.Rates.LastAt
	f.PublishedRate = o.Rates.Published.Now()
	f.Overdue = o.Scheduled.Overdue
	f.FirstDue = o.Scheduled.FirstDue
	f.ScheduledError = o.Scheduled.sampleError
	f.TimeLeft = func(subscriber string, retryCount int) (time.Duration, bool) {
		return o.Rates.scheduleOf(subscriber).TimeLeft(retryCount)
	}

	report := f.Diagnose()
	o.Verdict = Verdict(report.Verdict)
	o.Headline = report.Headline
	o.Summary = report.Summary
	o.Problems = convertAll(report.Problems, problemOf)
}

func groupFacts(g *Group) problem.Group {
	facts := problem.Group{
		Name:             g.Name,
		Owners:           convertAll(g.Owners, Owner.facts),
		StandingBy:       convertAll(g.StandingBy, Session.facts),
		Differing:        convertAll(g.Differing, Session.facts),
		BlockedBy:        blockerFacts(g.BlockedBy),
		Partitions:       g.Partitions(),
		Subscribers:      convertAll(g.Subscribers, subscriberFacts),
		Awaited:          convertAll(g.Awaited, awaitedFacts),
		Lacks:            g.Lacks,
		Stamps:           g.Stamps,
		OwnPoller:        g.OwnPoller,
		BetweenRuns:      g.BetweenRuns,
		LockHolders:      convertAll(g.lockHolders, Session.facts),
		Down:             g.isDown(),
		PartlyServed:     g.hasUnservedPartitions(),
		GatesPublishedAt: g.gatesPublishedAt,
		LastRun:          g.lastRun,
	}
	for i, o := range g.Owners {
		facts.Owners[i].Subscribers = g.subscribersOf(o.Session)
	}
	for i, s := range g.Differing {
		facts.Differing[i].Subscribers = g.subscribersOf(s)
	}
	return facts
}

func subscriberFacts(s SubscriberStatus) problem.Subscriber {
	return problem.Subscriber{
		Name:            s.Name,
		Group:           s.Group,
		PausedAt:        s.PausedAt,
		AwaySince:       s.AwaySince,
		FailsSince:      s.FailsSince,
		Reason:          s.Reason,
		RateLimitStatus: s.RateLimitStatus,
		Lacks:           s.Lacks,
		Missing:         s.Missing,
		Started:         s.Started,
		Active:          s.isActive(),
		Throttled:       s.isThrottled(),
		OwnPoller:       s.ownPoller,
		Late:            s.late,
		Pauses:          s.pauses,
	}
}

func awaitedFacts(a Awaited) problem.Awaited {
	return problem.Awaited{Subscriber: a.Subscriber, Types: a.Types, Since: a.Since, Events: a.Events, Dropped: a.Dropped}
}

func (s Session) facts() problem.Worker {
	return problem.Worker{PID: s.PID, User: s.User, Application: s.Application, Report: s.report}
}

func (o Owner) facts() problem.Worker {
	w := o.Session.facts()
	w.Partitions = o.Partitions
	w.Silent = o.Silent
	w.Frozen = o.Silent > SilentAfter
	w.Hidden = o.mayHangUnseen()
	return w
}

func blockerFacts(s *Session) *problem.Worker {
	if s == nil {
		return nil
	}
	return new(s.facts())
}

// convertAll converts each element of list. It returns nil for an empty list.
func convertAll[From, To any](list []From, convert func(From) To) (converted []To) {
	for _, element := range list {
		converted = append(converted, convert(element))
	}
	return converted
}
