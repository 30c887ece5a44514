package admin

import "github.com/outbox/outbox/admin/internal/states"

// problemProblem is one condition that needs attention. admin.Problem documents the fields.
type problemProblem struct {
	Kind              problemKind
	Title, Text       string
	Errors            []problemErrorCount
	Holds             int64
	HoldsWhat         string
	HoldsAtLeast      bool
	Events, Event     int64
	Subscriber, Group string
	Filter            states.Filter // uses only State, Subscriber, EventType and ErrorContains
	Exact             bool
	Uncounted         bool
	Remedies          []problemRemedy

	deliberate bool // the events wait because a release has dropped their type
}

// problemRemedy is one way to fix a problem. When is the text that introduces Command.
type problemRemedy struct{ When, Command string }

// problemErrorCount is an error text and its frequency.
type problemErrorCount struct {
	Events int64
	Text   string
}

// problemKind classifies a problem.
type problemKind string

// The kinds, which admin.ProblemKind documents. Package incident has those of the database.
const (
	kindAway      problemKind = "away"
	kindFailing   problemKind = "failing"
	kindDead      problemKind = "dead"
	kindPaused    problemKind = "paused"
	kindSlow      problemKind = "slow"
	kindThrottled problemKind = "throttled"
	kindDown      problemKind = "down"
	kindDiffering problemKind = "differing"
	kindMissing   problemKind = "missing"
	kindStuck     problemKind = "stuck"
	kindStarting  problemKind = "starting"
	kindStopping  problemKind = "stopping"
	kindAwaited   problemKind = "awaited"
	kindOverdue   problemKind = "overdue"
	kindMarks     problemKind = "marks"
	kindWorker    problemKind = "worker"
	kindDegraded  problemKind = "degraded"
)

// isFault reports whether the problem lowers the verdict.
func (p problemProblem) isFault() bool { return !p.deliberate }

// setHolds records that the problem blocks n events.
func (p *problemProblem) setHolds(n states.Number) {
	p.Holds = n.N
	p.HoldsAtLeast = n.AtLeast
	p.HoldsWhat = "events"
	if n == (states.Number{N: 1}) {
		p.HoldsWhat = "event"
	}
}

func (p *problemProblem) laterEventsNoun() string {
	if p.Holds == 1 && !p.HoldsAtLeast {
		return "later event"
	}
	return "later events"
}

// subscriberProblem returns a problem that blocks all events of the subscriber s. It prefixes title
// with the subscriber's name.
func (f *statusFacts) subscriberProblem(s *problemSubscriber, kind problemKind, title, text string, remedies ...problemRemedy) problemProblem {
	p := problemProblem{
		Kind:       kind,
		Subscriber: s.Name,
		Group:      s.Group,
		Title:      s.Name + " " + title,
		Text:       text,
		Remedies:   remedies,
		Filter:     states.Filter{State: states.Unpublished},
	}
	if !f.IsOnlySubscriber(s.Name) {
		p.Filter.Subscriber = s.Name
	}
	if kind == kindSlow {
		p.Events = f.PerSubscriber[s.Name].Pending
	}
	p.setHolds(s.Lacks)
	return p
}

// thenCheck returns a remedy for a manual action. Its command only verifies the result.
func thenCheck(action string) problemRemedy {
	return problemRemedy{action + ". Then check", "outbox status"}
}
