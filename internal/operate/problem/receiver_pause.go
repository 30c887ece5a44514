package problem

import (
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/words"
)

// WorkerPause is a pause that a subscriber's receiver has requested from one worker.
type WorkerPause struct {
	presence.Pause
	Worker Worker
}

// PausesOf returns the pauses that the workers report for a subscriber, the longest first. It
// leaves out those that have ended by now. byOperator is true if an operator has paused the
// subscriber.
func PausesOf(workers []Worker, subscriber string, byOperator bool, now time.Time) (pauses []WorkerPause) {
	for _, w := range workers {
		if w.Report.Pauses == nil || w.Frozen { // A frozen worker's report is out of date.
			continue
		}
		pause := (*w.Report.Pauses)[subscriber]
		resumed := pause.EndsOnResume && !byOperator
		if pause.Until.After(now) && !resumed {
			pauses = append(pauses, WorkerPause{pause, w})
		}
	}
	slices.SortStableFunc(pauses, func(a, b WorkerPause) int { return b.Until.Compare(a.Until) })
	return pauses
}

// EndPause returns the remedy for a pause that a subscriber's receiver has requested.
func EndPause(subscriber string) Remedy {
	name := words.ShellArgument(subscriber)
	return Remedy{
		When:    "If the receiver is ready sooner, pause the subscriber and resume it",
		Command: "outbox pause " + name + " && outbox resume " + name,
	}
}

// receiverPauseProblem describes the pauses that the receiver of s has requested.
func (f *Facts) receiverPauseProblem(s *Subscriber) Problem {
	text := "Its receiver " + describeResponse(s.Pauses[0].Status) + ", and asked for a pause."
	for _, p := range s.Pauses {
		text += fmt.Sprintf(" The worker %s does not call it until %s.", p.Worker.location(), words.Clock(p.Until, f.At))
	}
	text += " Its events wait, and use up no attempts. A retry does not end the pause."

	p := f.subscriberProblem(s, KindAway, "is paused by its receiver", text, listRetrying(s), EndPause(s.Name))
	for _, class := range f.classifyFailures() {
		if class.subscriber == s.Name {
			p.Errors = append(p.Errors, class.errors...)
		}
	}
	p.Errors = mostFrequent(p.Errors)
	return p
}

func listRetrying(s *Subscriber) Remedy {
	return Remedy{"To see the refused events", "outbox events list --state retrying" + words.Flag("subscriber", s.Name)}
}

// longDelay exceeds every delay that a worker itself chooses for a retry that uses no attempt.
const longDelay = 10 * time.Second

// postponement describes the events that the receiver of s has postponed one by one, as with 503
// and Retry-After. It returns nothing if there are none, or one of them is due soon.
func (f *Facts) postponement(s *Subscriber) (text string, remedies []Remedy) {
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
