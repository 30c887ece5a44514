package status

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/schema"
)

// usesUpAttempts reports whether d is on its way to becoming a dead letter.
func (f *facts) usesUpAttempts(d failedDelivery) bool {
	s := f.statusOf(d.firstSubscriber())
	isAttempted := s == nil || s.isActive()
	return isAttempted && !d.Free
}

// deadLetterForecast returns a sentence that predicts when the first retrying event will become a
// dead letter. It returns "" if there is no prediction.
func (f *facts) deadLetterForecast() string {
	var first time.Time
	for _, l := range f.failures {
		if !f.usesUpAttempts(l) {
			continue
		}
		left, known := f.Rates.scheduleOf(l.firstSubscriber()).TimeLeft(l.RetryCount)
		if l.NextRetry.At.IsZero() || !known {
			continue
		}
		at := l.NextRetry.At.Add(left)
		if first.IsZero() || at.Before(first) {
			first = at
		}
	}
	if first.IsZero() {
		return ""
	}
	return " If nobody acts, the first event becomes a dead letter " + words.Moment(first, f.At) + "."
}

// unavailableProblems returns a problem for each subscriber whose circuit breaker is open, or whose
// receiver has requested a pause.
func (f *facts) unavailableProblems() (problems []Problem) {
	for _, s := range f.Subscribers {
		if s.AwaySince == nil || s.PausedAt != nil {
			continue
		}
		if len(s.pauses) > 0 {
			problems = append(problems, f.receiverPauseProblem(&s))
			continue
		}
		postponed, remedies := f.postponement(&s)
		if httpStatus.FindString(s.Reason) == "429" {
			remedies = nil // Without the worker's report its pause is unknown, and a retry would wait for it.
		}
		text := "Its circuit breaker has been open since " + words.Clock(*s.AwaySince, f.At) + ". "
		if postponed == "" {
			text += "Its events use up no attempts, and are delivered as soon as the receiver accepts one."
		} else {
			text += "Its events use up no attempts." + postponed
		}
		p := f.subscriberProblem(&s, ProblemAway, "is unavailable", text, remedies...)
		p.Errors = []ErrorCount{{Text: words.SingleSpaced(s.Reason)}}
		problems = append(problems, p)
	}
	return problems
}

// failureClass groups the retrying deliveries of one subscriber that have the same [errorPattern].
// A class is reported as one [Problem], so that one cause does not produce thousands of problems.
type failureClass struct {
	subscriber        string               // empty if the failures concern several subscribers, or none
	errors            []ErrorCount         // the distinct error texts, most frequent first
	parts             map[states.Part]bool // its keys in Facts.failures
	events            int64                // the number of failed deliveries
	first             states.Part          // the delivery with the lowest event id
	nextRetry         states.EventTime     // the earliest next attempt
	held              int64                // the number of later events that the failures block
	blockedAggregates int64                // the number of aggregates with such events
	usedAttempt       bool                 // at least one failure counted towards the retry limit
}

// add adds a set of failed deliveries to the class.
func (c *failureClass) add(failure failedDelivery) {
	c.parts[failure.First()] = true
	c.events += failure.Events
	c.held += failure.Held
	c.blockedAggregates += failure.Blocked
	c.usedAttempt = c.usedAttempt || !failure.Free
	c.nextRetry.KeepEarlier(failure.NextRetry.ID, failure.NextRetry.At)
}

// subscriberError is an error text or pattern of one subscriber.
type subscriberError struct{ subscriber, message string }

// classifyFailures groups the retrying deliveries into classes, sorted by their first event.
func (f *facts) classifyFailures() (classes []*failureClass) {
	byPattern := make(map[subscriberError]*failureClass)
	byText := make(map[subscriberError]*failureClass)
	occurrences := make(map[subscriberError]int64)
	for _, part := range slices.SortedFunc(maps.Keys(f.failures), states.CompareParts) {
		failure := f.failures[part]
		subscriber := failure.soleSubscriber()
		text := subscriberError{subscriber, words.SingleSpaced(failure.LastError)}
		occurrences[text] += failure.Events
		if byText[text] == nil {
			pattern := subscriberError{subscriber, errorPattern(text.message)}
			if byPattern[pattern] == nil {
				byPattern[pattern] = &failureClass{subscriber: subscriber, first: part, parts: make(map[states.Part]bool)}
				classes = append(classes, byPattern[pattern])
			}
			byText[text] = byPattern[pattern]
		}
		byText[text].add(failure)
	}

	for text, class := range byText {
		class.errors = append(class.errors, ErrorCount{occurrences[text], text.message})
	}
	for _, class := range classes {
		slices.SortFunc(class.errors, func(a, b ErrorCount) int {
			return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.Text, b.Text))
		})
	}
	return classes
}

// inexactFilterHint is appended to a problem's text if no filter selects exactly its events.
const inexactFilterHint = " No filter selects only these events, so list them and retry them by id."

// maxFailureProblems limits the number of [ProblemFailing] problems. If there are more classes, the
// last problem combines the smallest ones.
const maxFailureProblems = 5

// maxShownErrors limits the length of [Problem].Errors.
const maxShownErrors = 3

// mostFrequent sorts errors, and returns those that a problem shows.
func mostFrequent(errors []ErrorCount) []ErrorCount {
	slices.SortStableFunc(errors, func(a, b ErrorCount) int { return cmp.Compare(b.Events, a.Events) })
	return errors[:min(maxShownErrors, len(errors))]
}

// failureProblems returns a problem for each class of retrying deliveries, largest class first.
func (f *facts) failureProblems() (problems []Problem) {
	classes := slices.DeleteFunc(f.classifyFailures(), func(class *failureClass) bool {
		s := f.statusOf(class.subscriber)
		// This subscriber stands for a poller that the service ran before it adopted Outbox. That
		// poller has its own retry schedule and alerts.
		if s != nil && s.ownPoller {
			return true
		}
		// These subscribers already have a problem that covers their failures.
		return s != nil && (s.Missing || s.isSuspended())
	})
	slices.SortStableFunc(classes, func(a, b *failureClass) int {
		return cmp.Compare(b.events+b.held, a.events+a.held)
	})

	for i, class := range classes {
		if i == maxFailureProblems-1 && len(classes) > maxFailureProblems {
			return append(problems, f.otherFailuresProblem(classes[i:]))
		}
		p := f.classProblem(class)
		p.Uncounted = !class.usedAttempt
		if p.Uncounted {
			p.Text += " The latest attempts did not count."
		}
		if !p.Exact && p.Event == 0 {
			p.Text += inexactFilterHint
		}
		problems = append(problems, p)
	}
	return problems
}

// classProblem describes one class of failures.
func (f *facts) classProblem(class *failureClass) Problem {
	p := Problem{
		Kind:       ProblemFailing,
		Subscriber: class.subscriber,
		Events:     class.events,
		Errors:     class.errors[:min(maxShownErrors, len(class.errors))],
		Holds:      class.held,
	}
	p.Filter, p.Exact = f.filterFor(class)
	s := f.statusOf(class.subscriber)
	who := "A handler"
	events := states.Number{N: class.events, AtLeast: f.Total.RetryingCapped}
	p.HoldsAtLeast = f.Total.Capped
	if s != nil {
		who = s.Name
		p.Group = s.Group
		events.AtLeast = f.PerSubscriber[s.Name].RetryingCapped
		p.HoldsAtLeast = s.Lacks.AtLeast
	}

	e := f.failures[class.first]
	if class.held > 0 || p.HoldsAtLeast {
		aggregates := states.Number{N: class.blockedAggregates, AtLeast: p.HoldsAtLeast}
		p.HoldsWhat = p.laterEventsNoun() + " of " + aggregates.Of("aggregate")
		if class.events == 1 {
			p.HoldsWhat = p.laterEventsNoun() + " of this aggregate"
		}
	}

	next := "The next attempt is due."
	if in := class.nextRetry.At.Sub(f.At); in > 0 {
		next = "The next attempt is in " + words.Duration(in) + "."
	}
	if class.events == 1 {
		p.Event = class.first.Event
		p.Title = who + " is retrying " + words.Quantity(1, "event")
		if class.held > 0 && e.AggregateType != "" {
			p.Title = "One “" + e.AggregateType + "” aggregate is blocked"
			if class.first.Subscriber != "" {
				p.Title += " for " + class.subscriber
			}
		}
		p.Text = fmt.Sprintf("%s %d has failed. %s", e.EventType, p.Event, next)
		attemptsKnown := e.RetryCount > 0 && e.RetryCount < schema.DeadRetryCount
		if attemptsKnown {
			p.Text = fmt.Sprintf("%s %d has failed %s. %s", e.EventType, p.Event, words.Times(e.RetryCount), next)
		}
		return p
	}

	p.Title = who + " is retrying " + events.String() + " events"
	// The status is part of the pattern, so all errors of the class have the same one.
	if status := httpStatus.FindString(class.errors[0].Text); status != "" {
		p.Title = who + " is failing with status " + status
	}
	p.Text = events.String() + " events have failed, and are retried automatically. " + next
	if s != nil && s.FailsSince != nil {
		p.Text = "All its attempts have failed since " + words.Minute(*s.FailsSince) + ". " + events.String() +
			" events are retried automatically."
	}
	return p
}

// otherFailuresProblem combines several small classes into one problem.
func (f *facts) otherFailuresProblem(classes []*failureClass) Problem {
	p := Problem{Kind: ProblemFailing, Filter: inspect.Filter{State: states.Retrying}, HoldsAtLeast: f.HeldCapped()}
	for _, class := range classes {
		p.Events += class.events
		p.Holds += class.held
		p.Errors = append(p.Errors, class.errors...)
	}
	p.Errors = mostFrequent(p.Errors)
	p.Title = states.Number{N: p.Events, AtLeast: f.Total.RetryingCapped}.String() + " events are retrying for other reasons"
	p.Text = "They are retried automatically." + inexactFilterHint
	if p.Holds > 0 || p.HoldsAtLeast {
		p.HoldsWhat = p.laterEventsNoun()
	}
	return p
}

// pausedProblems returns a problem for each subscriber that an operator has paused, or that a
// command holds.
func (f *facts) pausedProblems() (problems []Problem) {
	for _, s := range f.Subscribers {
		if s.PausedAt != nil {
			text := "Since " + words.Clock(*s.PausedAt, f.At) + ". Its events wait, and use up no attempts."
			if len(s.pauses) > 0 {
				text += " Its receiver has asked for a pause too, until " + words.Clock(s.pauses[0].Until, f.At) +
					". A resume ends both."
			}
			problems = append(problems, f.subscriberProblem(&s, ProblemPaused, "is paused", text))
		}
		if s.HeldUntil != nil {
			text := "Its events wait until the command ends. If that was killed, the hold expires at " + words.Clock(*s.HeldUntil, f.At) + "."
			problems = append(problems, f.subscriberProblem(&s, ProblemHold, "is held by a command", text))
		}
	}
	return problems
}

var (
	// variableParts matches the parts that vary between errors with the same cause: quoted strings,
	// UUIDs and numbers.
	variableParts = regexp.MustCompile(`"[^"]*"|'[^']*'|[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|\b[0-9a-fA-F]*[0-9][0-9a-fA-F]*\b`)
	httpStatus    = regexp.MustCompile(`^[1-5][0-9]{2}\b`)
	// innerStatus matches an HTTP error status within a text. Only the preceding word tells it from
	// an id, as in "upstream returned 404" and "no order 404".
	innerStatus = regexp.MustCompile(`(?i)(?:: |(?:status|code|http[/\d.]*|error|returned|respon[ds]ed?|answered|replied|received|got|with)\W{1,3})([45]\d\d)\b`)
)

// errorPattern returns a key that is equal for similar errors: the start of text, with its variable
// parts masked. An HTTP status is kept, so that 500 and 503 stay distinct.
func errorPattern(text string) string {
	text = words.SingleSpaced(text)
	status := httpStatus.FindString(text)
	rest := strings.TrimPrefix(text, status)
	if inner := innerStatus.FindStringSubmatch(rest); status == "" && inner != nil {
		status = inner[1]
	}
	if len(rest) > 100 {
		rest = strings.ToValidUTF8(rest[:100], "")
	}
	return status + variableParts.ReplaceAllString(rest, "…")
}

// replayProblems returns a problem for each subscriber that gets a replay or resend.
func (f *facts) replayProblems() (problems []Problem) {
	for _, name := range f.Replayed {
		p := Problem{
			Kind:       ProblemReplaying,
			Subscriber: name,
			Title:      name + " is replaying",
			Text: "An operator has replayed or resent past events to it: see “Resend and replay” in " +
				manual.URL + "operations.md for what that does.",
			Filter: inspect.Filter{State: states.InReplay, Subscriber: name},
			Remedies: []Remedy{
				{"To see those events", "outbox events list --state replayed" + words.Flag("subscriber", name)},
				{"If it was a mistake, end it", "outbox events pass --state replayed" + words.Flag("subscriber", name)},
			},
			deliberate: true,
		}
		if s := f.statusOf(name); s != nil {
			p.Group = s.Group
		}
		problems = append(problems, p)
	}
	return problems
}

// overdueProblems returns one problem for all overdue scheduled events, or nil if there are none.
func (f *facts) overdueProblems() []Problem {
	awaitsRun := len(f.Workers.Owners) == 0 && f.hasGroupBetweenRuns()
	isExpected := awaitsRun && f.Scheduled.sampleError == ""
	if f.Scheduled.Overdue.N == 0 || isExpected {
		return nil
	}
	p := Problem{
		Kind:     ProblemOverdue,
		Events:   f.Scheduled.Overdue.N,
		Title:    f.Scheduled.Overdue.Of("scheduled event") + " overdue",
		Text:     fmt.Sprintf("The first was due %s ago. ", words.Duration(f.At.Sub(f.Scheduled.FirstDue))),
		Remedies: []Remedy{{"To see them", "outbox scheduled list --overdue"}},
	}
	p.setHolds(f.Scheduled.Overdue)
	switch {
	case f.Scheduled.sampleError != "":
		p.Text += "A constraint or a trigger of events.outbox refuses events. " +
			"Workers try those again within five minutes."
		p.Errors = []ErrorCount{{Text: words.SingleSpaced(f.Scheduled.sampleError)}}
	case len(f.Workers.Owners) == 0:
		p.Text += "The next worker that runs enqueues them."
	default:
		p.Text += "Workers log scheduled_stalled if they cannot enqueue them, and skip events that an open transaction has cancelled."
	}
	return []Problem{p}
}
