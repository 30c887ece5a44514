package admin

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/lib/words"
)

// isStopping reports whether the worker is shutting down, and waits for its handlers. The report of
// a frozen worker is out of date.
func (w Owner) isStopping() bool { return w.report.Stop.Calls > 0 && w.Silent <= SilentAfter }

// stoppingProblems reports the workers of g that are shutting down. They have no remedy, because
// ending such a worker's session would let another replica start the same events.
func (o *Overview) stoppingProblems(g *Group) (problems []Problem) {
	for _, w := range g.Owners {
		if !w.isStopping() {
			continue
		}
		waiting := "The events of its partitions wait until then."
		if len(g.Differing) > 0 {
			waiting = "All events of the group wait until then, because the next release is set up differently."
		}
		problems = append(problems, Problem{
			Kind:  ProblemStopping,
			Group: g.Name,
			Title: "A worker of " + g.displayName() + " is stopping",
			Text: fmt.Sprintf("The worker %s still runs %s, until %s at the latest. %s",
				w.location(), words.Quantity(int64(w.report.Stop.Calls), "call"), words.Clock(w.report.Stop.By, o.At), waiting),
		})
	}
	return problems
}

// waitsForStop reports whether a stopping worker explains the late event of s.
func (o *Overview) waitsForStop(s *SubscriberStatus) bool {
	if s.late.worker != nil {
		return s.late.worker.isStopping()
	}
	return slices.ContainsFunc(o.Groups, func(g Group) bool {
		return g.Name == s.Group && slices.ContainsFunc(g.Owners, Owner.isStopping)
	})
}
