package problem

import "github.com/outbox/outbox/internal/operate/states"

// Problem is one condition that needs attention. status.Problem documents the fields.
type Problem struct {
	Kind              Kind
	Title, Text       string
	Errors            []ErrorCount
	Holds             int64
	HoldsWhat         string
	HoldsAtLeast      bool
	Events, Event     int64
	Subscriber, Group string
	Filter            states.Filter // uses only State, Subscriber, EventType and ErrorContains
	Exact             bool
	Uncounted         bool
	Remedies          []Remedy

	deliberate bool // the events wait because of a dropped type or a replay
}

// Remedy is one way to fix a problem. When is the text that introduces Command.
type Remedy struct{ When, Command string }

// ErrorCount is an error text and its frequency.
type ErrorCount struct {
	Events int64
	Text   string
}

// Kind classifies a problem.
type Kind string

// The kinds, which status.ProblemKind documents. Package incident has those of the database.
const (
	KindAway      Kind = "away"
	KindFailing   Kind = "failing"
	KindDead      Kind = "dead"
	KindPaused    Kind = "paused"
	KindSlow      Kind = "slow"
	KindThrottled Kind = "throttled"
	KindDown      Kind = "down"
	KindDiffering Kind = "differing"
	KindMissing   Kind = "missing"
	KindStuck     Kind = "stuck"
	KindStarting  Kind = "starting"
	KindStopping  Kind = "stopping"
	KindAwaited   Kind = "awaited"
	KindOverdue   Kind = "overdue"
	KindMarks     Kind = "marks"
	KindWorker    Kind = "worker"
	KindDegraded  Kind = "degraded"
	KindWithdrawn Kind = "withdrawn"
	KindReplaying Kind = "replaying"
)

// isFault reports whether the problem lowers the verdict.
func (p Problem) isFault() bool { return !p.deliberate }

// mayMissEvents reports whether the problem concerns a subscriber whose events may not be kept.
func (p Problem) mayMissEvents() bool {
	leftUnnamedGroup := p.Kind == KindMissing && p.Group == ""
	return p.Kind == KindDiffering || leftUnnamedGroup
}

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
func (f *Facts) subscriberProblem(s *Subscriber, kind Kind, title, text string, remedies ...Remedy) Problem {
	p := Problem{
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
	if kind == KindSlow {
		p.Events = f.PerSubscriber[s.Name].Pending
	}
	p.setHolds(s.Lacks)
	return p
}

// thenCheck returns a remedy for a manual action. Its command only verifies the result.
func thenCheck(action string) Remedy {
	return Remedy{action + ". Then check", "outbox status"}
}
