package status

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
)

// facts is an overview, together with the raw data from which [facts.diagnose] derives its
// problems.
type facts struct {
	*Overview
	*states.Counter
	// failures holds the retrying deliveries that were counted, under the first of each set.
	failures map[states.Part]failedDelivery
	// UsedAttempts sums up the attempts of the retrying deliveries, by subscriber.
	UsedAttempts map[string]int
	// NewestDead holds the newest dead letters, grouped by subscriber and error.
	NewestDead []eventsdb.DeadEventsRow
	// Replayed names the subscribers that get a replay or resend.
	Replayed []string
	// IDs holds the lowest and the highest event id.
	IDs eventsdb.EventIDRangeRow
	// RowSecurity lists the tables in which row-level security may hide rows from this role or from
	// a worker.
	RowSecurity []eventsdb.RowSecurityRow

	// Incidents lists the conditions of the database that hinder workers, such as locks.
	Incidents []*incident.Incident
	// TwoPhase is true if notifications are off and the server allows two-phase commit. A prepared
	// transaction cannot notify, so the setting is probably deliberate.
	TwoPhase bool
	// Protection says whether this is production or a copy. It is zero if that is unknown.
	Protection schema.Protection
}

// newFacts returns empty facts that are ready for [facts.recordFailures].
func newFacts() *facts {
	return &facts{
		Overview:     &Overview{},
		failures:     make(map[states.Part]failedDelivery),
		UsedAttempts: make(map[string]int),
	}
}

// findIncidents returns the conditions of the database that hinder the workers, such as locks,
// read-only defaults and exhausted connection limits.
func (f *facts) findIncidents(ctx context.Context, q *eventsdb.Queries) ([]*incident.Incident, error) {
	if f.Standby {
		// Incidents must be diagnosed and fixed on the primary.
		return nil, nil
	}

	// A worker with several subscribers skips a locked event without reporting an error, and sets
	// its published_at later. So a delayed published_at also suggests a row lock.
	workers := incident.Workers{LockedEvent: f.Unstamped.LongestDue.Age(f.At) > noticeableDelay}
	for _, w := range f.Workers.Owners {
		if !slices.Contains(workers.Roles, w.User) {
			workers.Roles = append(workers.Roles, w.User)
		}
		workers.Audit = workers.Audit || w.report.Audit
		workers.LockedEvent = workers.LockedEvent || w.report.Fault.Kind == presence.LockedEvent
	}
	return incident.Find(ctx, q, workers)
}

// readNewestDead sets NewestDead, once the events are counted.
func (f *facts) readNewestDead(ctx context.Context) (err error) {
	if f.Total.Dead > 0 {
		f.NewestDead, err = f.Queries.DeadEvents(ctx, ProblemsAtMost+1)
	}
	return err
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

// statusOf returns the status of the named subscriber, or nil if there is none.
func (f *facts) statusOf(name string) *SubscriberStatus {
	if i := slices.IndexFunc(f.Subscribers, func(s SubscriberStatus) bool { return s.Name == name }); i >= 0 {
		return &f.Subscribers[i]
	}
	return nil
}
