package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
)

// isStopping reports whether the worker is shutting down, and waits for its handlers. The report of
// a frozen worker is out of date.
func (w Owner) isStopping() bool { return w.report.Stop.Calls > 0 && !w.isFrozen() }

// stoppingProblems reports the workers of g that are shutting down. They have no remedy, because
// ending such a worker's session would let another replica start the same events.
func (f *facts) stoppingProblems(g *Group) (problems []Problem) {
	for _, w := range g.Owners {
		if !w.isStopping() {
			continue
		}
		waiting := "The events of its partitions wait until then."
		if len(g.Differing) > 0 {
			waiting = "All events of the group wait until then, because the next version is set up differently."
		}
		problems = append(problems, Problem{
			Kind:  ProblemStopping,
			Group: g.Name,
			Title: "A worker of " + g.displayName() + " is stopping",
			Text: fmt.Sprintf("The worker %s still runs %s, until %s at the latest. %s",
				w.location(), words.Quantity(int64(w.report.Stop.Calls), "call"), words.Clock(w.report.Stop.By, f.At), waiting),
		})
	}
	return problems
}

// waitsForStop reports whether a stopping worker explains the late event of s.
func (f *facts) waitsForStop(s *SubscriberStatus) bool {
	if s.late.Worker != nil {
		return s.late.Worker.isStopping()
	}
	return slices.ContainsFunc(f.Groups, func(g Group) bool {
		return g.Name == s.Group && slices.ContainsFunc(g.Owners, Owner.isStopping)
	})
}

// isAddingTypes reports whether a standby is connected, and events wait for an added type.
func (g Group) isAddingTypes() bool {
	isAdded := func(a Awaited) bool { return !a.Dropped && a.Events != states.Number{} }
	return len(g.Differing) > 0 && slices.ContainsFunc(g.Awaited, isAdded)
}

// awaitedProblems reports the events that wait for a version which is not running. While a
// standby is connected, [ProblemDiffering] covers them instead.
func (f *facts) awaitedProblems(g *Group) []Problem {
	if len(g.Differing) > 0 {
		return nil
	}
	var problems []Problem
	for _, awaited := range g.Awaited {
		if awaited.Events == (states.Number{}) {
			continue
		}
		title := awaited.Events.Of("event") + " wait for a new version of " + awaited.Subscriber
		if awaited.Events == (states.Number{N: 1}) {
			title = "1 event waits for a new version of " + awaited.Subscriber
		}
		cause := "At %s a standby subscribed it to %s, but no such replica has taken over. "
		if awaited.Dropped {
			cause = "At %s a deploy dropped its subscription to %s. "
		}
		problems = append(problems, Problem{
			deliberate: awaited.Dropped,
			Kind:       ProblemAwaited,
			Group:      g.Name,
			Subscriber: awaited.Subscriber,
			Events:     awaited.Events.N,
			Title:      title,
			Text: fmt.Sprintf(cause+"The archive keeps the events for as long as they wait.",
				words.Clock(awaited.Since, f.At), strings.Join(awaited.Types, ", ")),
			Remedies: []Remedy{
				thenCheck("Deploy a version with that subscription, which then gets the events"),
				{"If no such version will come, drop the events", awaited.ForgetCommand(g.Name)},
			},
		})
	}
	return problems
}

// ForgetCommand returns the command that ends this wait, and no other.
func (a Awaited) ForgetCommand(group string) string {
	command := "outbox group forget-standby " + cmp.Or(group, "''") + " --subscriber " + words.Shell(a.Subscriber)
	for _, eventType := range a.Types {
		command += " --type " + words.Shell(eventType)
	}
	return command
}
