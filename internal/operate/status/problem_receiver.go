package status

import (
	"fmt"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/words"
)

// limitOf returns the adaptive rate limit that the worker reports for subscriber, or the zero
// value.
func (w Owner) limitOf(subscriber string) presence.Limit {
	if w.report.Limits == nil || w.isFrozen() { // A frozen worker's report is out of date.
		return presence.Limit{}
	}
	return (*w.report.Limits)[subscriber]
}

// receiverProblems reports the receivers that slow down the workers of g, or that were unavailable
// at the end of its last drain.
func (f *facts) receiverProblems(g *Group) (problems []Problem) {
	for _, s := range g.Subscribers {
		status, unavailable := g.lastRun.Unavailable[s.Name]
		awaitsRun := len(g.Owners) == 0 && s.Lacks.N > 0
		switch {
		case s.isThrottled():
			text := "Its receiver " + describeResponse(s.RateLimitStatus) + ". Refused calls use no attempts."
			for _, w := range g.Owners {
				if rate := w.limitOf(s.Name).Rate; rate > 0 {
					text += fmt.Sprintf(" The worker %s limits itself to %s calls a second.", w.location(), formatRate(rate))
				}
			}
			problems = append(problems, f.subscriberProblem(&s, ProblemThrottled, "is throttled", text))
		case unavailable && awaitsRun && !s.isSuspended():
			text := fmt.Sprintf("The last run ended at %s, while its receiver %s. The next run tries again.",
				words.Clock(g.lastRun.EndedAt, f.At), describeResponse(status))
			postponed, remedies := f.postponement(&s)
			problems = append(problems, f.subscriberProblem(&s, ProblemAway, "was unavailable", text+postponed, remedies...))
		}
	}
	return problems
}

func describeResponse(status string) string {
	if status == "" {
		return "refused calls (the worker's log has the error)"
	}
	return "answered " + status
}

// formatRate formats a number of calls per second.
func formatRate(rate float64) string {
	if rate < 10 {
		return fmt.Sprintf("%.2g", rate)
	}
	return words.Count(int64(rate))
}
