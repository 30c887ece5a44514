package status

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const unclaimedText = "An event becomes a dead letter if its type has no subscriber in any group. " +
	"It stays until a worker subscribes to the type, or an operator discards it. " +
	"To ignore a type, " + words.HowToIgnoreAType + "."

// withdrawnOf counts the withdrawn dead letters of a subscriber, or of all if name is empty.
func (f *facts) withdrawnOf(name string) (n int64) {
	for _, d := range f.NewestDead {
		if d.Withdrawn && (name == "" || d.Subscriber == name || d.WithdrawnInRow && f.Member(name).IsRowReader()) {
			n += d.Events
		}
	}
	if name == "" {
		return min(n, f.Total.Dead)
	}
	return min(n, f.PerSubscriber[name].Dead)
}

// withdrawnProblems returns one problem for all withdrawn dead letters, or nil if there are none.
func (f *facts) withdrawnProblems() []Problem {
	n := states.Number{N: f.withdrawnOf(""), AtLeast: f.Total.DeadCapped}
	if n.N == 0 {
		return nil
	}
	return []Problem{{
		Kind:   ProblemWithdrawn,
		Events: n.N,
		Title:  n.Of("withdrawn event"),
		Filter: inspect.Filter{State: states.InWithdrawal},
		Text: "An operator has stopped them, and only an id or --action gets them back. " +
			"They count as dead letters, and are kept from the archive, until they are discarded.",
	}}
}

// deadLetterProblems returns one problem for all dead letters that are not withdrawn, or nil if
// there are none.
func (f *facts) deadLetterProblems() []Problem {
	n := f.Total.Dead - f.withdrawnOf("")
	dead := slices.DeleteFunc(slices.Clone(f.NewestDead), func(d eventsdb.DeadEventsRow) bool { return d.Withdrawn })
	if f.Total.DeadCapped { // Withdrawn dead letters may have used up the count.
		var listed int64
		for _, d := range dead {
			listed += d.Events
		}
		n = max(n, min(listed, f.Total.Dead))
	}
	if n == 0 {
		return nil
	}
	p := Problem{
		Kind:   ProblemDead,
		Events: n,
		Title:  states.Number{N: n, AtLeast: f.Total.DeadCapped}.String() + " dead letters",
		Filter: inspect.Filter{State: states.Dead},
		Text: "They are not retried automatically, and stay until an operator retries or discards them. " +
			"Their subscribers continue without them.",
	}
	if n == 1 && len(dead) > 0 {
		p.Title = "1 dead letter"
		p.Text = "It is not retried automatically, and stays until an operator retries or discards it. " +
			"Its subscriber continues without it."
		p.Event = dead[0].LastID
	}
	isUnclaimed := func(d eventsdb.DeadEventsRow) bool { return d.Unclaimed }
	switch failed := slices.DeleteFunc(slices.Clone(dead), isUnclaimed); {
	case len(failed) == 0 && len(dead) > 0:
		p.Text = unclaimedText
	case len(failed) < len(dead):
		p.Text += " " + unclaimedText
	}
	if slices.ContainsFunc(dead, isUnclaimed) && slices.ContainsFunc(f.Groups, Group.isAddingTypes) {
		p.Text = "A deploy is in progress, and will deliver the events of the types that it adds. Do not discard those. " + p.Text
	} else if slices.ContainsFunc(dead, isUnclaimed) {
		isFailed := func(d eventsdb.DeadEventsRow) bool { return !d.Unclaimed }
		p.Unclaimed = mostFrequent(countDeadErrors(slices.DeleteFunc(slices.Clone(dead), isFailed)))
	}

	p.Errors = mostFrequent(countDeadErrors(dead))
	return []Problem{p}
}

// countDeadErrors counts the dead letters of each subscriber and cause, under the first such error.
func countDeadErrors(dead []eventsdb.DeadEventsRow) (counts []ErrorCount) {
	indexOf := make(map[subscriberError]int)
	for _, d := range dead {
		// An operator's role may not store an error in the event's own row.
		text := words.SingleSpaced(cmp.Or(d.Error, words.ErrorOfPass))
		key := subscriberError{d.Subscriber, errorPattern(text) + wrappedCause(text)}
		if d.Unclaimed {
			key.message = text // The quoted type is the cause.
		}
		if i, seen := indexOf[key]; seen {
			counts[i].Events += d.Events
			continue
		}
		if d.Subscriber != "" {
			text = d.Subscriber + ": " + text
		}
		indexOf[key] = len(counts)
		counts = append(counts, ErrorCount{d.Events, text})
	}
	return counts
}

// wrappedCause returns the pattern of the last part of a wrapped error, which can lie beyond the
// start that [errorPattern] compares. An HTTP response has no such part.
func wrappedCause(text string) string {
	masked := variableParts.ReplaceAllString(text, "…")
	i := strings.LastIndex(masked, ": ")
	if i < 0 || httpStatus.MatchString(text) {
		return ""
	}
	return errorPattern(masked[i:])
}
