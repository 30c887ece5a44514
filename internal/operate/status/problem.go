package status

import (
	"errors"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/incident"
)

// Problem is a condition that needs an operator's attention, or soon may. [Look] returns the
// problems in [Overview].Problems.
type Problem struct {
	// Kind classifies the problem. Programs should test Kind rather than the texts.
	Kind ProblemKind
	// Title states the problem in a few words, such as "mail is paused".
	Title string
	// Text explains the problem in full sentences.
	Text string
	// Errors lists the errors of the affected events, most frequent first.
	Errors []ErrorCount
	// Holds counts the events that the problem blocks. HoldsWhat is the phrase to print after that
	// number, such as "later events of 38 aggregates".
	Holds     int64
	HoldsWhat string

	// Events counts the directly affected events, as opposed to those blocked behind them.
	Events int64
	// Event is the id of the affected event if there is only one, and otherwise 0.
	Event int64
	// Subscriber names the affected subscriber. It is empty unless the problem concerns exactly
	// one.
	Subscriber string
	// Filter selects the affected events. It is zero if the problem is not about particular events.
	Filter inspect.Filter

	// Group names the affected group, if that is a named group.
	Group string
	// HoldsAtLeast is true if Holds is only a lower bound.
	HoldsAtLeast bool
	// Uncounted is true if the latest failures did not count towards the retry limit, as after
	// outbox.Throttled or a webhook's status 429.
	Uncounted bool
	// Remedies lists ways to fix or investigate a problem of the workers, the groups, the database
	// or scheduled events. They are alternatives, not steps. The first one never loses events.
	Remedies []Remedy
	// Exact is true if Filter selects only the failures of this problem, so that it is safe to use
	// for a retry. It is set only for [ProblemFailing], and is based on the first [ProblemsAtMost]
	// failures.
	Exact bool
	// Unclaimed lists the errors of those dead letters whose type has no subscriber. It is empty
	// while a deploy adds types.
	Unclaimed []ErrorCount

	deliberate bool // the events wait because of a dropped type or a replay
}

// Remedy is one way to fix a [Problem].
type Remedy struct {
	// When introduces the command, such as "Restore the trigger".
	When string `json:"when"`
	// Command is a shell command or an SQL statement.
	Command string `json:"command"`
}

// HoldsNumber returns Holds and HoldsAtLeast as a [states.Number].
func (p *Problem) HoldsNumber() states.Number {
	return states.Number{N: p.Holds, AtLeast: p.HoldsAtLeast}
}

// ErrorCount is an error text and its frequency.
type ErrorCount struct {
	Events int64  // the number of events with this error or a similar one
	Text   string // the error, on one line
}

// ProblemKind classifies a [Problem].
type ProblemKind string

// The kinds of problems.
const (
	ProblemAway    ProblemKind = "away"    // a receiver is unavailable, or has asked for a pause
	ProblemFailing ProblemKind = "failing" // events have failed and are being retried
	ProblemDead    ProblemKind = "dead"    // events have failed permanently
	ProblemHold    ProblemKind = "hold"    // a command holds a subscriber
	ProblemPaused  ProblemKind = "paused"  // an operator has paused a subscriber
	ProblemSlow    ProblemKind = "slow"    // events lag, although none of them has failed

	ProblemThrottled ProblemKind = "throttled" // a worker limits its rate at a receiver's request
	ProblemWithdrawn ProblemKind = "withdrawn" // an operator has withdrawn events
	ProblemReplaying ProblemKind = "replaying" // a subscriber gets a replay or resend

	ProblemDown      ProblemKind = "down"      // a group has no worker
	ProblemDiffering ProblemKind = "differing" // a standby is configured differently
	ProblemMissing   ProblemKind = "missing"   // a group runs without one of its subscribers
	ProblemStuck     ProblemKind = "stuck"     // a worker, partition or subscriber is stalled
	ProblemStarting  ProblemKind = "starting"  // a subscriber's backfill is running
	ProblemStopping  ProblemKind = "stopping"  // a worker that shuts down waits for its handlers
	ProblemAwaited   ProblemKind = "awaited"   // events wait for a version that is not running
	ProblemOverdue   ProblemKind = "overdue"   // scheduled events were not published on time

	ProblemMarks    ProblemKind = "marks"    // a worker cannot record deliveries; do not restart it
	ProblemWorker   ProblemKind = "worker"   // a worker reports another fault that blocks events
	ProblemDegraded ProblemKind = "degraded" // a worker reports a fault, but still delivers

	ProblemLocked       ProblemKind = "locked"        // a session locks a table or an event
	ProblemReadOnly     ProblemKind = "read_only"     // the workers' new sessions cannot write
	ProblemConnections  ProblemKind = "connections"   // a connection limit is reached
	ProblemInvalidIndex ProblemKind = "invalid_index" // a failed REINDEX left an index behind
)

// ProblemOf extracts the database problem that made [Look] fail, such as a locked table and the
// session that locks it. ok is false for any other error.
func ProblemOf(err error) (p Problem, ok bool) {
	cause, ok := errors.AsType[*incident.Incident](err)
	if !ok {
		return Problem{}, false
	}
	return problemOfIncident(cause), true
}

// isFault reports whether the problem lowers the verdict.
func (p Problem) isFault() bool { return !p.deliberate }

// mayMissEvents reports whether the problem concerns a subscriber whose events may not be kept.
func (p Problem) mayMissEvents() bool { return p.Kind == ProblemDiffering }

// setHolds records that the problem blocks n events.
func (p *Problem) setHolds(n states.Number) {
	p.Holds = n.N
	p.HoldsAtLeast = n.AtLeast
	p.HoldsWhat = "events"
	if n == (states.Number{N: 1}) {
		p.HoldsWhat = "event"
	}
}

func (p *Problem) laterEventsNoun() string {
	if p.Holds == 1 && !p.HoldsAtLeast {
		return "later event"
	}
	return "later events"
}

// subscriberProblem returns a problem that blocks all events of the subscriber s. It prefixes title
// with the subscriber's name.
func (f *facts) subscriberProblem(s *SubscriberStatus, kind ProblemKind, title, text string, remedies ...Remedy) Problem {
	p := Problem{
		Kind:       kind,
		Subscriber: s.Name,
		Group:      s.Group,
		Title:      s.Name + " " + title,
		Text:       text,
		Remedies:   remedies,
		Filter:     inspect.Filter{State: states.Unpublished},
	}
	if !f.IsOnlySubscriber(s.Name) {
		p.Filter.Subscriber = s.Name
	}
	if kind == ProblemSlow {
		p.Events = f.PerSubscriber[s.Name].Pending
	}
	p.setHolds(s.Lacks)
	return p
}

// thenCheck returns a remedy for a manual action. Its command only verifies the result.
func thenCheck(action string) Remedy {
	return Remedy{action + ". Then check", "outbox status"}
}
