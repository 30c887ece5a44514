package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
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
	Filter Filter

	// Group names the affected group, if that is a named group.
	Group string
	// HoldsAtLeast is true if Holds is only a lower bound.
	HoldsAtLeast bool
	// Uncounted is true if the latest failures did not count towards the retry limit, as after the
	// HTTP status 429.
	Uncounted bool
	// Remedies lists ways to fix or investigate a problem of the workers, the groups, the database
	// or scheduled events. They are alternatives, not steps. The first one never loses events.
	Remedies []Remedy
	// Exact is true if Filter selects only the failures of this problem, so that it is safe to use
	// for a retry. It is set only for [ProblemFailing], and is based on the first [ProblemsAtMost]
	// failures.
	Exact bool

	deliberate bool // the events wait because a release has dropped their type
}

// isFault reports whether the problem lowers the verdict.
func (p Problem) isFault() bool { return !p.deliberate }

// Remedy is one way to fix a [Problem].
type Remedy struct {
	// When introduces the command, such as "Restore the trigger".
	When string `json:"when"`
	// Command is a shell command or an SQL statement.
	Command string `json:"command"`
}

// HoldsNumber returns Holds and HoldsAtLeast as a [Number].
func (p *Problem) HoldsNumber() Number { return Number{p.Holds, p.HoldsAtLeast} }

// setHolds records that the problem blocks n events.
func (p *Problem) setHolds(n Number) {
	p.Holds = n.N
	p.HoldsAtLeast = n.AtLeast
	p.HoldsWhat = "events"
	if n == (Number{N: 1}) {
		p.HoldsWhat = "event"
	}
}

func (p *Problem) laterEventsNoun() string {
	if p.HoldsNumber() == (Number{N: 1}) {
		return "later event"
	}
	return "later events"
}

// subscriberProblem returns a problem that blocks all events of the subscriber s. It prefixes title
// with the subscriber's name.
func (f *statusFacts) subscriberProblem(s *SubscriberStatus, kind ProblemKind, title, text string, remedies ...Remedy) Problem {
	p := Problem{
		Kind:       kind,
		Subscriber: s.Name,
		Group:      s.Group,
		Title:      s.Name + " " + title,
		Text:       text,
		Remedies:   remedies,
		Filter:     Filter{State: Unpublished},
	}
	if !f.isOnlySubscriber(s.Name) {
		p.Filter.Subscriber = s.Name
	}
	if kind == ProblemSlow {
		p.Events = f.subscribers[s.Name].pending
	}
	p.setHolds(s.Lacks)
	return p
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
	ProblemAway    ProblemKind = "away"    // a subscriber's circuit breaker is open
	ProblemFailing ProblemKind = "failing" // events have failed and are being retried
	ProblemDead    ProblemKind = "dead"    // events have failed permanently
	ProblemPaused  ProblemKind = "paused"  // an operator has paused a subscriber
	ProblemSlow    ProblemKind = "slow"    // events lag, although none of them has failed

	ProblemThrottled ProblemKind = "throttled" // a worker limits its rate at a receiver's request

	ProblemDown      ProblemKind = "down"      // a group has no worker
	ProblemDiffering ProblemKind = "differing" // a standby is configured differently
	ProblemMissing   ProblemKind = "missing"   // a group runs without one of its subscribers
	ProblemStuck     ProblemKind = "stuck"     // a worker, partition or subscriber is stalled
	ProblemStarting  ProblemKind = "starting"  // a subscriber's backfill is running
	ProblemStopping  ProblemKind = "stopping"  // a worker that shuts down waits for its handlers
	ProblemAwaited   ProblemKind = "awaited"   // events wait for a release that is not running
	ProblemOverdue   ProblemKind = "overdue"   // scheduled events were not published on time

	ProblemMarks    ProblemKind = "marks"    // a worker cannot record deliveries; do not restart it
	ProblemWorker   ProblemKind = "worker"   // a worker reports another fault that blocks events
	ProblemDegraded ProblemKind = "degraded" // a worker reports a fault, but still delivers

	ProblemLocked       ProblemKind = "locked"        // a session locks a table or an event
	ProblemReadOnly     ProblemKind = "read_only"     // the workers' new sessions cannot write
	ProblemConnections  ProblemKind = "connections"   // a connection limit is reached
	ProblemInvalidIndex ProblemKind = "invalid_index" // a failed REINDEX left an index behind
)

// noticeableDelay is how long an event may be due before the summary mentions the delay.
const noticeableDelay = 5 * time.Second

// diagnose derives the overview's problems, verdict, headline and summary from f.
func (o *Overview) diagnose(f *statusFacts) {
	o.recordKnownCauses(f)
	o.Problems = slices.Concat(
		f.incidentProblems(),
		o.stallProblems(f),
		o.unavailableProblems(f),
		o.failureProblems(f),
		o.pausedProblems(f),
		o.overdueProblems(),
		o.deadLetterProblems(f),
	)

	switch {
	case o.Standby:
		o.Verdict = Warn
		o.Headline = "This server is a standby"
		o.Summary = "It does not see the workers. Ask the primary. " +
			"To an address with several hosts, add target_session_attrs=read-write."
	case f.allStopped():
		o.Verdict = Bad
		o.Headline = "The database blocks delivery"
		o.Summary = "Nothing is lost. Running workers resume automatically once the cause is gone."
	case o.hasOwnPoller() && !o.Grouped():
		o.reportOwnPollerOnly()
	case o.NobodyDelivers():
		o.reportNoWorkers(f.total.backlog())
	case len(f.rowSecurity) > 0:
		o.Verdict = Warn
		o.Headline = "Events may be hidden"
	case slices.ContainsFunc(o.Problems, Problem.isFault):
		o.Verdict = Warn
		o.Headline = "Delivering, with " + words.Quantity(int64(len(o.Problems)), "problem")
		o.Summary = "Nothing is lost."
		mayMissEvents := func(p Problem) bool {
			return p.Kind == ProblemDiffering || p.Kind == ProblemMissing && p.Group == ""
		}
		if slices.ContainsFunc(o.Problems, mayMissEvents) {
			o.Summary = "The subscribers of the workers that deliver lose nothing."
		}
		o.Summary += o.deadLetterForecast(f)
	case len(o.Problems) > 0:
		o.Verdict = Well
		o.Headline = "Delivering, except for dropped types"
		o.Summary = "Every event of a subscribed type is delivered as it is committed."
	case slices.ContainsFunc(o.Groups, func(g Group) bool { return g.BetweenRuns }):
		o.Verdict = Well
		o.Headline = "Delivering on a schedule"
		o.Summary = "No run is overdue."
		for _, g := range o.Groups {
			o.Summary += o.nextRunNote(&g)
		}
	case f.ids.FirstID == 0 && f.ids.LastID == 0 && o.Rates.Published.Now() == 0:
		o.Verdict = Well
		o.Headline = "Ready for the first event"
		o.Summary = "A worker is connected, and the outbox has no events."
	default:
		o.Verdict = Well
		o.Headline = "Healthy"
		o.Summary = "Every event is delivered as it is committed."
		if age := f.total.longestDue.age(o.At); age > noticeableDelay {
			o.Summary = "The oldest event has waited " + words.Duration(age) + ". " +
				"After a minute that counts as a problem."
		}
	}

	o.reportDegraded()
	if o.hasOwnPoller() && o.Grouped() {
		o.Summary += " Your own poller sets published_at, until `outbox subscriber forget " + OwnPoller + "` retires it."
	}
	if len(f.rowSecurity) > 0 {
		o.Summary = strings.TrimSpace(fmt.Sprintf("%s Row-level security can keep rows of events.%s from role %s: `outbox doctor` says what to do.",
			o.Summary, f.rowSecurity[0].Name, f.rowSecurity[0].Role))
	}
}

// reportNoWorkers sets the verdict and its texts for an outbox that has no active worker.
func (o *Overview) reportNoWorkers(waiting Number) {
	o.Verdict = Bad
	o.Headline = "Nobody delivers"
	if b := o.Workers.BlockedBy; b != nil {
		o.Summary = fmt.Sprintf("The lock of the workers is held by session %d (%s, user %s), which is not a worker. "+
			"Terminate that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}

	until := "one runs."
	switch {
	case len(o.Workers.StandingBy) > 0:
		o.Summary = "A worker runs, but has not taken over. "
		until = "it does."
	case o.Rates.LastAt.IsZero():
		o.Summary = "No worker is connected. "
	default:
		o.Summary = "No worker has delivered since " + o.Rates.LastAt.Format("15:04") + ". "
	}
	switch {
	case waiting == Number{N: 1}:
		o.Summary += "1 event is safe in the table, and goes out as soon as " + until
	case waiting.N > 0:
		o.Summary += waiting.String() + " events are safe in the table, and go out as soon as " + until
	default:
		o.Summary += "New events are safe in the table, and go out as soon as " + until
	}
	if len(o.Subscribers) > 0 && !o.Grouped() && len(o.Workers.StandingBy) == 0 {
		o.Summary += o.nextRunNote(&o.Groups[0]) + " Start the worker's program again." + crashNote
	}
}
