package admin

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/words"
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
	// Filter finds the events.
	Filter Filter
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
)

// slowAfter is how old a pending event can be before it is a problem.
const slowAfter = time.Minute

// judge says how the outbox is, from what was counted.
func (o *Overview) judge(f *facts) {
	o.Problems = slices.Concat(o.absences(), o.failures(f), o.pauses(), o.delays(f), o.deadLetters(f))
	waiting := o.Pending + o.Held + o.Retrying
	switch {
	case o.Standby:
		o.Verdict, o.Headline = Warn, "This server is a standby"
		o.Summary = "It does not see the workers. Ask the primary."
	case len(o.Workers.Owners) == 0:
		o.nobodyDelivers(waiting)
	case len(f.hidden) > 0:
		o.Verdict, o.Headline = Warn, "Events may be hidden"
	case len(o.Problems) > 0:
		o.Verdict, o.Headline = Warn, "Delivering, with "+words.Events(int64(len(o.Problems)), "problem")
		o.Summary = "Nothing is lost." + o.givenUp(f)
	case f.empty:
		o.Verdict, o.Headline = Well, "Ready for the first event"
		o.Summary = "A worker is connected, and nothing has been published yet."
	default:
		o.Verdict, o.Headline, o.Summary = Well, "Healthy", "Every event is delivered as it is committed."
	}
	if len(f.hidden) > 0 {
		o.Summary = strings.TrimSpace(fmt.Sprintf("%s Row-level security can keep rows of events.%s from role %s: `outbox doctor` says what to do.",
			o.Summary, f.hidden[0].Name, f.hidden[0].Role))
	}
}

func (o *Overview) nobodyDelivers(waiting int64) {
	o.Verdict, o.Headline = Bad, "Nobody delivers"
	if b := o.Workers.BlockedBy; b != nil {
		o.Summary = fmt.Sprintf("The lock of the workers is held by process %d (%s, user %s), which is no worker. End that session: SELECT pg_terminate_backend(%[1]d);",
			b.PID, cmp.Or(b.Application, "no application"), b.User)
		return
	}
	o.Summary = "No worker is connected. "
	if at := o.Rates.LastAt; !at.IsZero() {
		o.Summary = "No worker has delivered since " + at.Format("15:04") + ". "
	}
	if waiting > 0 {
		o.Summary += words.AtMost(waiting, ProblemsAtMost) + " events are safe in the table, and go out as soon as one runs."
	} else {
		o.Summary += "New events are safe in the table, and go out as soon as one runs."
	}
}

// givenUp says when the first event is given up if nobody acts.
func (o *Overview) givenUp(f *facts) string {
	var first time.Time
	for _, g := range f.failing {
		if s := o.statusOf(g.Subscriber); s != nil && (s.AwaySince != nil || s.PausedAt != nil) {
			continue // which uses up no attempts
		}
		if at := g.LastAt.Time; g.LastAt.Valid && len(o.Rates.retriesLeft) > 0 && (first.IsZero() || at.Before(first)) {
			first = at
		}
	}
	if first.IsZero() {
		return ""
	}
	return " If nobody acts, the first event is given up " + words.Moment(first, o.At) + "."
}

// absences are the receivers that cannot be reached.
func (o *Overview) absences() (problems []Problem) {
	for _, s := range o.Subscribers {
		if s.AwaySince == nil || s.PausedAt != nil {
			continue
		}
		problems = append(problems, Problem{
			Kind: ProblemAway, Subscriber: s.Name, Title: s.Name + " is away",
			Text:   "Its events have waited since " + words.Clock(*s.AwaySince, o.At) + ", and use up no attempts. They go out as soon as it answers.",
			Errors: []ErrorCount{{Text: oneLine(s.Reason)}}, Holds: s.Waiting, HoldsWhat: eventsThatWait(s.Waiting),
			Filter: Filter{State: Unpublished, Subscriber: o.only(s.Name)},
		})
	}
	return problems
}

// only returns the name of a subscriber for a filter. Where there is only one, its events are whole
// ones.
func (o *Overview) only(subscriber string) string {
	if len(o.Subscribers) == 1 {
		return ""
	}
	return subscriber
}

func eventsThatWait(n int64) string {
	if n == 1 {
		return "event"
	}
	return "events"
}

// kind is a kind of failure: the events of one subscriber whose errors are alike.
type kind struct {
	subscriber, pattern string
	errors              []ErrorCount
	events, aggregates  int64
	first               int64
	next                time.Time
	held, heldOf        int64
}

// mostKinds is how many kinds of failures are problems of their own.
const mostKinds = 5

// failures are the events that fail and are tried again, by subscriber and kind of error.
func (o *Overview) failures(f *facts) (problems []Problem) {
	var kinds []*kind
	find := func(subscriber, text string) *kind {
		pattern := alike(text)
		for _, k := range kinds {
			if k.subscriber == subscriber && k.pattern == pattern {
				return k
			}
		}
		kinds = append(kinds, &kind{subscriber: subscriber, pattern: pattern})
		return kinds[len(kinds)-1]
	}
	for _, g := range f.failing {
		k := find(g.Subscriber, g.Error)
		k.errors = append(k.errors, ErrorCount{g.Events, oneLine(g.Error)})
		k.events, k.aggregates = k.events+g.Events, k.aggregates+g.Aggregates
		if k.first == 0 || g.FirstID < k.first {
			k.first = g.FirstID
		}
		if k.next.IsZero() || g.NextAt.Time.Before(k.next) {
			k.next = g.NextAt.Time
		}
	}
	for _, h := range f.held {
		k := find(h.Subscriber, h.Error)
		k.held, k.heldOf = k.held+h.Events, k.heldOf+h.Aggregates
	}
	kinds = slices.DeleteFunc(kinds, func(k *kind) bool {
		s := o.statusOf(k.subscriber)
		return k.events == 0 || s != nil && (s.AwaySince != nil || s.PausedAt != nil) // which says all
	})
	slices.SortStableFunc(kinds, func(a, b *kind) int { return cmp.Compare(b.events+b.held, a.events+a.held) })
	for i, k := range kinds {
		if i == mostKinds-1 && len(kinds) > mostKinds {
			return append(problems, o.others(kinds[i:]))
		}
		problems = append(problems, o.failure(k, f))
	}
	return problems
}

func (o *Overview) failure(k *kind, f *facts) Problem {
	p := Problem{
		Kind: ProblemFailing, Subscriber: k.subscriber, Events: k.events, Errors: k.errors[:min(3, len(k.errors))], Holds: k.held,
		Filter: Filter{State: Retrying, Subscriber: k.subscriber, ErrorContains: common(k.errors)},
	}
	s := o.statusOf(k.subscriber)
	who := "A handler"
	if s != nil {
		who, p.Subscriber = s.Name, s.Name
	}
	e := f.events[k.first]
	if k.held > 0 {
		p.HoldsWhat = "later events of " + words.Events(k.heldOf, "aggregate")
		if k.heldOf == 1 && e.AggregateType != "" {
			p.HoldsWhat = "later events of this " + e.AggregateType
		}
	}
	next := "The next attempt is due."
	if in := k.next.Sub(o.At); in > 0 {
		next = "The next attempt is in " + words.Duration(in) + "."
	}
	if k.events == 1 {
		p.Event = k.first
		p.Title = who + " fails " + words.Events(1, "event")
		if k.held > 0 && e.AggregateType != "" {
			p.Title = "One " + e.AggregateType + " is held up"
			if k.subscriber != "" {
				p.Title += " for " + k.subscriber
			}
		}
		times := e.RetryCount
		for _, l := range e.LackedBy {
			if l.Subscriber == k.subscriber {
				times = l.RetryCount
			}
		}
		p.Text = fmt.Sprintf("%s %d has failed. %s", e.EventType, k.first, next)
		if times > 0 {
			p.Text = fmt.Sprintf("%s %d has failed %s. %s", e.EventType, k.first, words.Times(times), next)
		}
		return p
	}
	p.Title = who + " fails " + words.AtMost(k.events, ProblemsAtMost) + " events"
	if status := statusOf(k.errors); status != "" {
		p.Title = who + " answers " + status
	}
	p.Text = words.AtMost(k.events, ProblemsAtMost) + " events have failed, and are tried again by themselves. " + next
	if s != nil && s.FailsSince != nil {
		p.Text = "All its attempts have failed since " + s.FailsSince.Format("15:04") + ". " + words.AtMost(k.events, ProblemsAtMost) +
			" events are tried again by themselves."
	}
	return p
}

// others sums up the kinds of failures that are rare.
func (o *Overview) others(kinds []*kind) Problem {
	p := Problem{Kind: ProblemFailing, Filter: Filter{State: Retrying}}
	for _, k := range kinds {
		p.Events, p.Holds = p.Events+k.events, p.Holds+k.held
		p.Errors = append(p.Errors, k.errors...)
	}
	slices.SortStableFunc(p.Errors, func(a, b ErrorCount) int { return cmp.Compare(b.Events, a.Events) })
	p.Errors = p.Errors[:min(3, len(p.Errors))]
	p.Title = words.AtMost(p.Events, ProblemsAtMost) + " events fail for other reasons"
	p.Text = "They are tried again by themselves."
	if p.Holds > 0 {
		p.HoldsWhat = "later events"
	}
	return p
}

// pauses are the subscribers that an operator has paused.
func (o *Overview) pauses() (problems []Problem) {
	for _, s := range o.Subscribers {
		if s.PausedAt != nil {
			problems = append(problems, Problem{
				Kind: ProblemPaused, Subscriber: s.Name, Title: s.Name + " is paused",
				Text:  "Since " + words.Clock(*s.PausedAt, o.At) + ". Its events wait, and use up no attempts.",
				Holds: s.Waiting, HoldsWhat: eventsThatWait(s.Waiting), Filter: Filter{State: Unpublished, Subscriber: o.only(s.Name)},
			})
		}
	}
	return problems
}

// delays are events that wait though nothing has failed.
func (o *Overview) delays(f *facts) (problems []Problem) {
	if age := f.backlog.OldestPendingAge; age > slowAfter && o.Pending > 0 && len(o.Workers.Owners) > 0 && !slices.ContainsFunc(o.Subscribers, func(s SubscriberStatus) bool {
		return len(o.Subscribers) == 1 && (s.PausedAt != nil || s.AwaySince != nil)
	}) {
		problems = append(problems, Problem{
			Kind: ProblemSlow, Events: o.Pending, Title: words.AtMost(o.Pending, ProblemsAtMost) + " events wait for a handler",
			Text:   "The oldest has waited for " + words.Duration(age) + ". The handlers may be slow: see “Backlog grows” in the runbook.",
			Filter: Filter{State: Pending},
		})
	}
	for _, s := range o.Subscribers {
		if s.BehindSince != nil && o.At.Sub(*s.BehindSince) > slowAfter && s.Failing == 0 && s.AwaySince == nil && s.PausedAt == nil {
			problems = append(problems, Problem{
				Kind: ProblemSlow, Subscriber: s.Name, Title: s.Name + " is behind", Holds: s.Waiting, HoldsWhat: eventsThatWait(s.Waiting),
				Text:   "It has yet to get events since " + words.Clock(*s.BehindSince, o.At) + ", which others have. It catches up by itself.",
				Filter: Filter{State: Waiting, Subscriber: s.Name},
			})
		}
	}
	return problems
}

// deadLetters are the events that have failed for good.
func (o *Overview) deadLetters(f *facts) []Problem {
	if o.Dead == 0 {
		return nil
	}
	p := Problem{
		Kind: ProblemDead, Events: o.Dead, Title: words.AtMost(o.Dead, ProblemsAtMost) + " dead letters", Filter: Filter{State: Dead},
		Text: "They are not tried again, and stay until somebody decides. Nothing waits for them.",
	}
	if o.Dead == 1 {
		p.Title, p.Text = "1 dead letter", "It is not tried again, and stays until somebody decides. Nothing waits for it."
		p.Event = f.dead[0].LastID
	}
	for _, d := range f.dead {
		text := oneLine(d.Error)
		if d.Subscriber != "" {
			text = d.Subscriber + ": " + text
		}
		same := slices.IndexFunc(p.Errors, func(e ErrorCount) bool { return alike(e.Text) == alike(text) })
		if same >= 0 {
			p.Errors[same].Events += d.Events
		} else {
			p.Errors = append(p.Errors, ErrorCount{d.Events, text})
		}
	}
	slices.SortStableFunc(p.Errors, func(a, b ErrorCount) int { return cmp.Compare(b.Events, a.Events) })
	p.Errors = p.Errors[:min(3, len(p.Errors))]
	return []Problem{p}
}

var (
	// particular is what differs between errors of one kind: ids, numbers and quoted texts.
	particular = regexp.MustCompile(`"[^"]*"|'[^']*'|[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|\b[0-9a-fA-F]*[0-9][0-9a-fA-F]*\b`)
	httpStatus = regexp.MustCompile(`^[1-5][0-9]{2}\b`)
)

// alike returns what errors of one kind have in common. The status at the beginning counts.
func alike(text string) string {
	text = oneLine(text)
	status := httpStatus.FindString(text)
	rest := strings.TrimPrefix(text, status)
	if len(rest) > 100 {
		rest = strings.ToValidUTF8(rest[:100], "")
	}
	return status + particular.ReplaceAllString(rest, "…")
}

// statusOf returns the HTTP status that all errors begin with, or "".
func statusOf(errors []ErrorCount) string {
	status := httpStatus.FindString(errors[0].Text)
	for _, e := range errors {
		if httpStatus.FindString(e.Text) != status {
			return ""
		}
	}
	return status
}

// common returns the beginning that errors share, for a filter. It can be empty. It does not end
// within an id, whose first digits the errors share only by chance.
func common(errors []ErrorCount) string {
	text := []rune(errors[0].Text)
	for _, e := range errors {
		other := []rune(e.Text)
		n := 0
		for n < len(text) && n < len(other) && text[n] == other[n] {
			n++
		}
		text = text[:n]
	}
	shared := len(string(text))
	for _, id := range particular.FindAllStringIndex(errors[0].Text, -1) {
		if id[0] > 0 && id[0] < shared && shared < id[1] {
			text = []rune(errors[0].Text[:id[0]])
		}
	}
	const most = 60
	return strings.TrimSpace(string(text[:min(most, len(text))]))
}
