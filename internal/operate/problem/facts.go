package problem

import (
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Facts holds the raw data from which [Facts.Diagnose] derives the problems.
type Facts struct {
	*states.Counter
	// failures holds the retrying deliveries that were counted, under the first of each set.
	failures map[states.Part]failedDelivery
	// UsedAttempts sums up the attempts of the retrying deliveries, by subscriber.
	UsedAttempts map[string]int
	// Dead holds the newest dead letters, grouped by subscriber and error.
	Dead []eventsdb.DeadEventsRow
	// Withdrawn holds those of the newest dead letters that an operator has withdrawn.
	Withdrawn []states.Delivery
	// Replayed names the subscribers that get a replay or resend.
	Replayed []string
	// IDs holds the lowest and the highest event id.
	IDs eventsdb.EventIDRangeRow
	// Successors lists the pairs of subscribers that look like an undeclared rename.
	Successors []eventsdb.SuccessorsRow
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

	// These are as in status.Overview.
	At                      time.Time
	Standby                 bool
	SchemaVersion           int
	Notify                  string
	Grouped, NobodyDelivers bool
	Groups                  []Group
	Subscribers             []Subscriber

	Owners        []Worker  // the active workers of all groups
	BlockedBy     *Worker   // a session that holds a group's lock but is no worker, or nil
	HasStandby    bool      // a worker waits to take over
	LastActiveAt  time.Time // the latest minute in which a worker was active, or zero
	PublishedRate float64   // the events published in the last minute

	Overdue        states.Number // the scheduled events that are overdue
	FirstDue       time.Time     // the earliest due time of a scheduled event
	ScheduledError string        // why events.outbox has rejected one of them, or ""

	// TimeLeft returns the time from a delivery's next attempt to its last one.
	TimeLeft func(subscriber string, retryCount int) (left time.Duration, known bool)
}

// NewFacts returns empty facts that are ready for [Facts.RecordFailures].
func NewFacts() *Facts {
	return &Facts{
		failures:     make(map[states.Part]failedDelivery),
		UsedAttempts: make(map[string]int),
	}
}

// Group holds the facts about a group. Fields without a comment are as in status.Group.
type Group struct {
	Name                           string
	Owners, StandingBy, Differing  []Worker
	BlockedBy                      *Worker
	Partitions                     int
	Subscribers                    []Subscriber
	Awaited                        []Awaited
	Lacks                          states.Number
	Stamps, OwnPoller, BetweenRuns bool

	LockHolders      []Worker     // the sessions that hold its locks, but are not workers
	Down             bool         // nobody delivers its events
	PartlyServed     bool         // it runs, but leaves partitions without a worker
	GatesPublishedAt bool         // events stay unpublished until it has read them
	LastRun          presence.Run // its last drain, or the zero value
}

// Worker holds the facts about a session. Fields without a comment are as in status.Owner.
type Worker struct {
	PID               int32
	User, Application string
	Partitions        int
	Silent            time.Duration

	Frozen      bool            // it has been silent for longer than a healthy worker is
	Hidden      bool            // the current role cannot see whether it is frozen
	Subscribers []string        // its subscribers or sinks; set in a group's Owners and Differing
	Report      presence.Report // what it says about itself, or the zero value
}

// Subscriber holds the facts about a subscriber. Fields without a comment are as in
// status.SubscriberStatus.
type Subscriber struct {
	Name, Group                     string
	PausedAt, AwaySince, FailsSince *time.Time
	Reason, RateLimitStatus         string
	Lacks                           states.Number
	Missing                         bool
	Started                         *float64

	Active    bool       // it should be handling its events now
	Throttled bool       // its events wait for an adaptive rate limit
	OwnPoller bool       // it stands for the service's own poller
	Late      *LateEvent // nil unless it lags by more than SlowAfter

	Pauses []WorkerPause // the pauses that its receiver has requested, as from [PausesOf]
}

// Awaited is a subscription that the active workers do not serve, as in status.Awaited.
type Awaited struct {
	Subscriber string
	Types      []string
	Since      time.Time
	Events     states.Number
	Dropped    bool
}

// LateEvent is the event that has been due the longest for an active subscriber.
type LateEvent struct {
	states.EventTime
	Partition int32
	Worker    *Worker // the worker that holds the partition, or nil
	Stuck     bool    // no handler call has returned in the last minute
	Explained bool    // an incident, a worker fault or a rate limit is the known cause
}

// SlowAfter is how long an event may be due before the lag is reported as a problem.
const SlowAfter = time.Minute

// statusOf returns the status of the named subscriber, or nil if there is none.
func (f *Facts) statusOf(name string) *Subscriber {
	if i := slices.IndexFunc(f.Subscribers, func(s Subscriber) bool { return s.Name == name }); i >= 0 {
		return &f.Subscribers[i]
	}
	return nil
}

// isSuspended reports whether a pause or an open circuit breaker holds up all events of s.
func (s *Subscriber) isSuspended() bool { return s.PausedAt != nil || s.AwaySince != nil }

// displayName returns the group's name for use in a sentence.
func (g *Group) displayName() string {
	if g.Name == "" {
		return "the unnamed group"
	}
	return "group " + g.Name
}

// HasReport reports whether the worker writes reports. Older releases do not.
func (w Worker) HasReport() bool { return w.Report.ID != 0 }

// location tells an operator where to find the worker, such as "on billing-7d4 (process 1, session
// 4585)". The text is meant to follow the word "worker". Without a report, it names only the
// session.
func (w Worker) location() string {
	switch {
	case !w.HasReport():
		return fmt.Sprintf("of session %d", w.PID)
	case w.PID == 0:
		return fmt.Sprintf("on %s (process %d)", w.Report.Host, w.Report.ID)
	}
	return fmt.Sprintf("on %s (process %d, session %d)", w.Report.Host, w.Report.ID, w.PID)
}
