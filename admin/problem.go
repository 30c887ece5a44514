package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
)

// Problem is something that needs a person, or may soon.
type Problem struct {
	Kind  ProblemKind
	Title string
	Text  string
	// Errors are the errors of the events, the most frequent first.
	Errors []ErrorCount
	// Holds counts the events that wait for those with the problem, and HoldsWhat names them:
	// "later events of 38 orders".
	Holds     int64
	HoldsWhat string

	Events     int64  // that have the problem
	Event      int64  // the only one; 0: there are several
	Subscriber string // whose problem it is; empty: not that of one
	// Filter finds the events; zero: the problem is not about certain events.
	Filter Filter

	Group        string // whose problem it is, if that is a named group
	HoldsAtLeast bool   // counting stopped
	// Uncounted says that the latest failures used up no attempts, as after the HTTP status 429.
	Uncounted bool
	// Remedies end a problem of workers or groups. Each is a way out by itself. The first loses no
	// events.
	Remedies []Remedy
	// Exact says that Filter finds only the failures of this problem, so it is safe for a retry.
	// It is set for [ProblemFailing], and judged by the first [ProblemsAtMost] failures.
	Exact bool
}

// Remedy is a command that ends a problem.
type Remedy struct {
	When    string `json:"when"`    // words that lead up to the command
	Command string `json:"command"` // for a shell, or SQL
}

// HoldsNumber returns how many events wait because of the problem.
func (p *Problem) HoldsNumber() Number { return Number{p.Holds, p.HoldsAtLeast} }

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

// subscriberProblem returns a problem that holds up all events of a subscriber.
func (f *statusFacts) subscriberProblem(s *SubscriberStatus, kind ProblemKind, title, text string, remedies ...Remedy) Problem {
	p := Problem{Kind: kind, Subscriber: s.Name, Group: s.Group, Title: s.Name + " " + title, Text: text, Remedies: remedies, Filter: Filter{State: Unpublished}}
	if !f.isOnlySubscriber(s.Name) {
		p.Filter.Subscriber = s.Name
	}
	if kind == ProblemSlow {
		p.Events = f.subscribers[s.Name].pending
	}
	p.setHolds(s.Lacks)
	return p
}

// ErrorCount is an error, and how many events have one like it.
type ErrorCount struct {
	Events int64
	Text   string
}

// ProblemKind says what is wrong.
type ProblemKind string

// The kinds of problems.
const (
	ProblemAway    ProblemKind = "away"    // a receiver cannot be reached
	ProblemFailing ProblemKind = "failing" // events fail, and are tried again
	ProblemDead    ProblemKind = "dead"    // events have failed for good
	ProblemPaused  ProblemKind = "paused"  // an operator has paused a subscriber
	ProblemSlow    ProblemKind = "slow"    // events wait for a long time, and none of them has failed

	ProblemDown      ProblemKind = "down"      // a group has no worker
	ProblemDiffering ProblemKind = "differing" // another program stands by in a group, and gets no events
	ProblemMissing   ProblemKind = "missing"   // a group runs without one of its subscribers
	ProblemStuck     ProblemKind = "stuck"     // a worker, a partition or a subscriber makes no progress
	ProblemStarting  ProblemKind = "starting"  // a worker searches the table for a subscriber's events
	ProblemAwaited   ProblemKind = "awaited"   // events wait for a release that stood by, and is gone
	ProblemOverdue   ProblemKind = "overdue"   // scheduled events are not published at their time

	ProblemMarks    ProblemKind = "marks"    // a worker cannot mark events, and must not be restarted
	ProblemWorker   ProblemKind = "worker"   // a worker reports another fault that makes events wait
	ProblemDegraded ProblemKind = "degraded" // a worker reports a fault, and still delivers

	ProblemLocked       ProblemKind = "locked"        // another session has locked a table or an event
	ProblemReadOnly     ProblemKind = "read_only"     // the workers' new sessions cannot write
	ProblemConnections  ProblemKind = "connections"   // a connection limit is reached
	ProblemInvalidIndex ProblemKind = "invalid_index" // an interrupted REINDEX has left an index behind
)

// noticeableDelay is how long an event may wait while the summary says that none does.
const noticeableDelay = 5 * time.Second

// diagnose says how the outbox is, from what was counted.
func (o *Overview) diagnose(f *statusFacts) {
	o.recordKnownCauses(f)
	o.Problems = slices.Concat(f.incidentProblems(), o.stallProblems(f), o.unavailableProblems(f), o.failureProblems(f), o.pausedProblems(f), o.overdueProblems(), o.deadLetterProblems(f))
	switch {
	case o.Standby:
		o.Verdict = Warn
		o.Headline = "This server is a standby"
		o.Summary = "It does not see the workers. Ask the primary. To an address with several hosts, add target_session_attrs=read-write."
	case f.allStopped():
		o.Verdict = Bad
		o.Headline = "The database blocks delivery"
		o.Summary = "Nothing is lost. Running workers go on by themselves once the cause is gone."
	case o.hasOwnPoller() && !o.Grouped():
		o.reportOwnPollerOnly()
	case len(o.Workers.Owners) == 0 && !o.hasOwnPoller():
		o.reportNoWorkers(f.total.backlog())
	case len(f.rowSecurity) > 0:
		o.Verdict = Warn
		o.Headline = "Events may be hidden"
	case len(o.Problems) > 0:
		o.Verdict = Warn
		o.Headline = "Delivering, with " + words.Events(int64(len(o.Problems)), "problem")
		o.Summary = "Nothing is lost."
		if slices.ContainsFunc(o.Problems, func(p Problem) bool { return p.Kind == ProblemDiffering || p.Kind == ProblemMissing && p.Group == "" }) {
			o.Summary = "The subscribers of the workers that deliver lose nothing."
		}
		o.Summary += o.deadLetterForecast(f)
	case f.ids.FirstID == 0 && f.ids.LastID == 0 && o.Rates.Published.Now() == 0:
		o.Verdict = Well
		o.Headline = "Ready for the first event"
		o.Summary = "A worker is connected, and the outbox has no events."
	default:
		o.Verdict = Well
		o.Headline = "Healthy"
		o.Summary = "Every event is delivered as it is committed."
		if age := f.total.longestDue.age(o.At); age > noticeableDelay {
			o.Summary = "The oldest event has waited " + words.Duration(age) + ". After a minute that counts as a problem."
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

func (o *Overview) reportNoWorkers(waiting Number) {
	o.Verdict = Bad
	o.Headline = "Nobody delivers"
	if b := o.Workers.BlockedBy; b != nil {
		o.Summary = fmt.Sprintf("The lock of the workers is held by session %d (%s, user %s), which is no worker. End that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}
	o.Summary = "No worker is connected. "
	if at := o.Rates.LastAt; !at.IsZero() {
		o.Summary = "No worker has delivered since " + at.Format("15:04") + ". "
	}
	switch {
	case waiting == Number{N: 1}:
		o.Summary += "1 event is safe in the table, and goes out as soon as one runs."
	case waiting.N > 0:
		o.Summary += waiting.String() + " events are safe in the table, and go out as soon as one runs."
	default:
		o.Summary += "New events are safe in the table, and go out as soon as one runs."
	}
	if len(o.Subscribers) > 0 && !o.Grouped() && len(o.Workers.StandingBy) == 0 {
		o.Summary += " Start the worker's program again."
	}
}
