package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/words"
)

// workerPause is a pause that a subscriber's receiver has requested from one worker.
type workerPause struct {
	presence.Pause
	Worker Owner
}

// pausesOf returns the pauses that the workers report for a subscriber, the longest first. It
// leaves out those that have ended by now. byOperator is true if an operator has paused the
// subscriber.
func pausesOf(workers []Owner, subscriber string, byOperator bool, now time.Time) (pauses []workerPause) {
	for _, w := range workers {
		if w.report.Pauses == nil || w.isFrozen() { // A frozen worker's report is out of date.
			continue
		}
		pause := (*w.report.Pauses)[subscriber]
		resumed := pause.EndsOnResume && !byOperator
		if pause.Until.After(now) && !resumed {
			pauses = append(pauses, workerPause{pause, w})
		}
	}
	slices.SortStableFunc(pauses, func(a, b workerPause) int { return b.Until.Compare(a.Until) })
	return pauses
}

// endPause returns the remedy for a pause that a subscriber's receiver has requested.
func endPause(subscriber string) Remedy {
	name := words.ShellArgument(subscriber)
	return Remedy{
		When:    "If the receiver is ready sooner, pause the subscriber and resume it",
		Command: "outbox pause " + name + " && outbox resume " + name,
	}
}

// receiverPauseProblem describes the pauses that the receiver of s has requested.
func (f *facts) receiverPauseProblem(s *SubscriberStatus) Problem {
	text := "Its receiver " + describeResponse(s.pauses[0].Status) + ", and asked for a pause."
	for _, p := range s.pauses {
		text += fmt.Sprintf(" The worker %s does not call it until %s.", p.Worker.location(), words.Clock(p.Until, f.At))
	}
	text += " Its events wait, and use up no attempts. A retry does not end the pause."

	p := f.subscriberProblem(s, ProblemAway, "is paused by its receiver", text, listRetrying(s), endPause(s.Name))
	for _, class := range f.classifyFailures() {
		if class.subscriber == s.Name {
			p.Errors = append(p.Errors, class.errors...)
		}
	}
	p.Errors = mostFrequent(p.Errors)
	return p
}

func listRetrying(s *SubscriberStatus) Remedy {
	return Remedy{"To see the refused events", "outbox events list --state retrying" + words.Flag("subscriber", s.Name)}
}

// longDelay exceeds every delay that a worker itself chooses for a retry that uses no attempt.
const longDelay = 10 * time.Second

// postponement describes the events that the receiver of s has postponed one by one, as with 503
// and Retry-After. It returns nothing if there are none, or one of them is due soon.
func (f *facts) postponement(s *SubscriberStatus) (text string, remedies []Remedy) {
	var first time.Time
	for _, d := range f.failures {
		isEarlier := first.IsZero() || d.NextRetry.At.Before(first)
		if d.Free && d.soleSubscriber() == s.Name && isEarlier {
			first = d.NextRetry.At
		}
	}
	if first.Sub(f.At) <= longDelay {
		return "", nil
	}
	retry := Remedy{
		When:    "If the receiver is ready sooner, retry them",
		Command: "outbox events retry --state retrying" + words.Flag("subscriber", s.Name),
	}
	text = " The events that the receiver has postponed are not tried before " + words.Clock(first, f.At) + "."
	return text, []Remedy{listRetrying(s), retry}
}
