package admin

import (
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
)

// statusFacts holds the raw data from which [Overview.diagnose] derives the problems.
type statusFacts struct {
	*backlogCounter
	// failures holds the retrying deliveries that were counted.
	failures map[Part]failedDelivery
	// heldBehind counts the events that each failure blocks.
	heldBehind map[Part]int64
	// dead holds the newest dead letters, grouped by subscriber and error.
	dead []eventsdb.DeadEventsRow
	// ids holds the lowest and the highest event id.
	ids eventsdb.EventIDRangeRow
	// types lists the event types that workers have seen.
	types []eventsdb.OutboxType
	// rowSecurity lists the tables in which row-level security may hide rows from this role or from
	// a worker.
	rowSecurity []eventsdb.RowSecurityRow

	// incidents lists the conditions of the database that hinder workers, such as locks.
	incidents []*incident.Incident
	// twoPhase is true if notifications are off and the server allows two-phase commit. A prepared
	// transaction cannot notify, so the setting is probably deliberate.
	twoPhase bool
}

// lateEvent is the event that has been due the longest for an active subscriber.
type lateEvent struct {
	eventTime
	partition int32
	worker    *Owner // the worker that holds the partition, or nil
	stuck     bool   // no handler call has returned in the last minute
	explained bool   // an incident, a worker fault or a rate limit is the known cause
}

// slowAfter is how long an event may be due before the lag is reported as a problem.
const slowAfter = time.Minute

// statusOf returns the status of the named subscriber, or nil if there is none.
func (o *Overview) statusOf(name string) *SubscriberStatus {
	if i := slices.IndexFunc(o.Subscribers, func(s SubscriberStatus) bool { return s.Name == name }); i >= 0 {
		return &o.Subscribers[i]
	}
	return nil
}

// displayName returns the group's name for use in a sentence.
func (g *GroupWorkers) displayName() string {
	if g.Name == "" {
		return "the unnamed group"
	}
	return "group " + g.Name
}

func (s Session) hasReport() bool { return s.ProcessID != 0 }

// location tells an operator where to find the worker, such as "on billing-7d4 (process 1, session
// 4585)". The text is meant to follow the word "worker". Without a report, it names only the
// session.
func (s Session) location() string {
	switch {
	case !s.hasReport():
		return fmt.Sprintf("of session %d", s.PID)
	case s.PID == 0:
		return fmt.Sprintf("on %s (process %d)", s.Host, s.ProcessID)
	}
	return fmt.Sprintf("on %s (process %d, session %d)", s.Host, s.ProcessID, s.PID)
}
