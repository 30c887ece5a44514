package admin

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
)

// uncounted reports whether the latest failure is known to have used up no attempt.
func (l Lack) uncounted() bool {
	return l.RetryCount == 0 || httpStatus.FindString(l.LastError) == "429"
}

// givenUp says when the first event is given up if nobody acts.
func (o *Overview) givenUp(f *facts) string {
	var first time.Time
	for _, l := range f.failing {
		if s := o.statusOf(l.Subscriber); l.uncounted() || s != nil && !s.works() {
			continue // which uses up no attempts
		}
		left := o.Rates.retriesOf(l.Subscriber)
		if l.NextRetryAt == nil || len(left) == 0 {
			continue
		}
		at := l.NextRetryAt.Add(time.Duration(left[min(max(l.RetryCount, 1), len(left))-1]) * time.Microsecond)
		if first.IsZero() || at.Before(first) {
			first = at
		}
	}
	if first.IsZero() {
		return ""
	}
	return " If nobody acts, the first event is given up " + words.Moment(first, o.At) + "."
}

// absences are the subscribers whose circuit breaker is open.
func (o *Overview) absences(f *facts) (problems []Problem) {
	for _, s := range o.Subscribers {
		if s.AwaySince == nil || s.PausedAt != nil {
			continue
		}
		p := f.problemOf(&s, ProblemAway, "is unavailable",
			"Its circuit breaker has been open since "+words.Clock(*s.AwaySince, o.At)+". Its events use up no attempts, and go out as soon as the receiver accepts one.")
		p.Errors = []ErrorCount{{Text: oneLine(s.Reason)}}
		problems = append(problems, p)
	}
	return problems
}

// kind is a kind of failure: the events of one subscriber whose errors are alike.
type kind struct {
	subscriber   string // empty: the failures concern several subscribers, or none
	errors       []ErrorCount
	parts        map[Part]bool
	events       int64
	first        Part
	next         time.Time
	held, heldOf int64
	counted      bool // some of the failures used up an attempt
}

// add counts a failure, and the held events that wait for it.
func (k *kind) add(part Part, l failing, held int64) {
	k.parts[part] = true
	k.events++
	k.held += held
	k.heldOf += min(1, held)
	k.counted = k.counted || !l.uncounted()
	if l.NextRetryAt != nil && (k.next.IsZero() || l.NextRetryAt.Before(k.next)) {
		k.next = *l.NextRetryAt
	}
}

// kinds sorts the failures into kinds, in the order of their first events.
func (f *facts) kinds() (kinds []*kind) {
	byPattern := make(map[bySubscriber[string]]*kind)
	byText := make(map[bySubscriber[string]]*kind)
	times := make(map[bySubscriber[string]]int64)
	for _, part := range slices.SortedFunc(maps.Keys(f.failing), compareParts) {
		l := f.failing[part]
		text := bySubscriber[string]{l.owner(), oneLine(l.LastError)}
		times[text]++
		if byText[text] == nil {
			pattern := bySubscriber[string]{l.owner(), alike(text.key)}
			if byPattern[pattern] == nil {
				byPattern[pattern] = &kind{subscriber: l.owner(), first: part, parts: make(map[Part]bool)}
				kinds = append(kinds, byPattern[pattern])
			}
			byText[text] = byPattern[pattern]
		}
		byText[text].add(part, l, f.held[part])
	}
	for text, k := range byText {
		k.errors = append(k.errors, ErrorCount{times[text], text.key})
	}
	for _, k := range kinds {
		slices.SortFunc(k.errors, func(a, b ErrorCount) int { return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.Text, b.Text)) })
	}
	return kinds
}

// inexactList ends the text of a problem whose events no filter separates from others.
const inexactList = " No filter selects only these events, so list them and retry them by id."

// mostKinds is how many kinds of failures are problems of their own.
const mostKinds = 5

// failures are the events that fail and are tried again, by subscriber and kind of error.
func (o *Overview) failures(f *facts) (problems []Problem) {
	kinds := slices.DeleteFunc(f.kinds(), func(k *kind) bool {
		s := o.statusOf(k.subscriber)
		if s != nil && s.ownPoller { // it has its own schedule and its own alerts
			return true
		}
		return s != nil && (s.Missing || s.AwaySince != nil || s.PausedAt != nil) // which says all
	})
	slices.SortStableFunc(kinds, func(a, b *kind) int { return cmp.Compare(b.events+b.held, a.events+a.held) })
	for i, k := range kinds {
		if i == mostKinds-1 && len(kinds) > mostKinds {
			return append(problems, o.others(kinds[i:]))
		}
		p := o.failure(k, f)
		p.Uncounted = !k.counted
		if p.Uncounted {
			p.Text += " The latest attempts did not count."
		}
		if !p.Exact && p.Event == 0 {
			p.Text += inexactList
		}
		problems = append(problems, p)
	}
	return problems
}

func (o *Overview) failure(k *kind, f *facts) Problem {
	p := Problem{
		Kind: ProblemFailing, Subscriber: k.subscriber, Events: k.events, Errors: k.errors[:min(3, len(k.errors))], Holds: k.held,
	}
	p.Filter, p.Exact = f.filterFor(k)
	s := o.statusOf(k.subscriber)
	who := "A handler"
	events := Number{k.events, f.total.moreRetrying}
	p.HoldsAtLeast = f.total.more
	if s != nil {
		who = s.Name
		p.Subscriber = s.Name
		p.Group = s.Group
		events.AtLeast, p.HoldsAtLeast = s.failing.AtLeast, s.Lacks.AtLeast
	}
	e := f.failing[k.first]
	if k.held > 0 || p.HoldsAtLeast {
		p.HoldsWhat = p.laterEvents() + " of " + Number{k.heldOf, p.HoldsAtLeast && k.events > 1}.Of("aggregate")
		if k.events == 1 {
			p.HoldsWhat = p.laterEvents() + " of this aggregate"
		}
	}
	next := "The next attempt is due."
	if in := k.next.Sub(o.At); in > 0 {
		next = "The next attempt is in " + words.Duration(in) + "."
	}
	if k.events == 1 {
		p.Event = k.first.Event
		p.Title = who + " fails " + words.Events(1, "event")
		if k.held > 0 && e.aggregateType != "" {
			p.Title = "One “" + e.aggregateType + "” aggregate is blocked"
			if k.first.Subscriber != "" {
				p.Title += " for " + k.subscriber
			}
		}
		p.Text = fmt.Sprintf("%s %d has failed. %s", e.eventType, p.Event, next)
		if e.RetryCount > 0 {
			p.Text = fmt.Sprintf("%s %d has failed %s. %s", e.eventType, p.Event, words.Times(e.RetryCount), next)
		}
		return p
	}
	p.Title = who + " fails " + events.String() + " events"
	if status := statusOf(k.errors); status != "" {
		p.Title = who + " answers " + status
	}
	p.Text = events.String() + " events have failed, and are tried again by themselves. " + next
	if s != nil && s.FailsSince != nil {
		p.Text = "All its attempts have failed since " + s.FailsSince.Format("15:04") + ". " + events.String() +
			" events are tried again by themselves."
	}
	return p
}

// others sums up the kinds of failures that are rare.
func (o *Overview) others(kinds []*kind) Problem {
	p := Problem{Kind: ProblemFailing, Filter: Filter{State: Retrying}, HoldsAtLeast: o.stopped[Held]}
	for _, k := range kinds {
		p.Events = p.Events + k.events
		p.Holds = p.Holds + k.held
		p.Errors = append(p.Errors, k.errors...)
	}
	slices.SortStableFunc(p.Errors, func(a, b ErrorCount) int { return cmp.Compare(b.Events, a.Events) })
	p.Errors = p.Errors[:min(3, len(p.Errors))]
	p.Title = Number{p.Events, o.stopped[Retrying]}.String() + " events fail for other reasons"
	p.Text = "They are tried again by themselves." + inexactList
	if p.Holds > 0 || p.HoldsAtLeast {
		p.HoldsWhat = p.laterEvents()
	}
	return p
}

// pauses are the subscribers that an operator has paused.
func (o *Overview) pauses(f *facts) (problems []Problem) {
	for _, s := range o.Subscribers {
		if s.PausedAt != nil {
			problems = append(problems, f.problemOf(&s, ProblemPaused, "is paused", "Since "+words.Clock(*s.PausedAt, o.At)+". Its events wait, and use up no attempts."))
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
		Kind: ProblemDead, Events: o.Dead, Title: o.Number(Dead).String() + " dead letters", Filter: Filter{State: Dead},
		Text: "They are not tried again, and stay until somebody decides. Their subscribers go on without them.",
	}
	if o.Dead == 1 {
		p.Title = "1 dead letter"
		p.Text = "It is not tried again, and stays until somebody decides. Its subscriber goes on without it."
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
