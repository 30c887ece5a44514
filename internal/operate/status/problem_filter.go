package status

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Limits on the length of error texts, in characters.
const (
	// searchedErrorLen is how much of an error is searched when a filter is tested.
	searchedErrorLen = states.ErrorLength - 1
	// shownErrorLen is how much of an error a problem displays.
	shownErrorLen = 300
	// shortPhraseLen is how much of a phrase a filter quotes, if that is enough to identify the
	// error.
	shortPhraseLen = 40
)

// failedDelivery is a set of equal retrying deliveries, with the data needed to test a
// [inspect.Filter] against it in memory.
type failedDelivery struct {
	states.Failure
	lowerError string // the error in lower case, cut to searchedErrorLen
	truncated  bool   // the stored error is longer than lowerError
}

// recordFailures records retrying deliveries.
func (f *facts) recordFailures(failures ...states.Failure) {
	for _, failure := range failures {
		searched := fmt.Sprintf("%.*s", searchedErrorLen, failure.LastError)
		d := failedDelivery{
			Failure:    failure,
			lowerError: strings.ToLower(searched),
			truncated:  len(searched) < len(failure.LastError),
		}
		d.LastError = fmt.Sprintf("%.*s", shownErrorLen, searched)
		f.failures[d.First()] = d
		for _, name := range d.Subscribers {
			f.UsedAttempts[name] += d.RetryCount * int(d.Events)
		}
	}
}

// firstSubscriber returns the first subscriber that waits for the retry, or "" if there is none.
func (d failedDelivery) firstSubscriber() string {
	if len(d.Subscribers) == 0 {
		return ""
	}
	return d.Subscribers[0]
}

// soleSubscriber returns the subscriber that waits for the retry, or "" unless there is exactly
// one.
func (d failedDelivery) soleSubscriber() string {
	if len(d.Subscribers) != 1 {
		return ""
	}
	return d.Subscribers[0]
}

// filterFor builds a filter that selects all failures of class, a set of retrying deliveries with
// similar errors. The CLI and the console suggest retrying with this filter, so it should match no
// unrelated events.
//
// It tries the phrases that the errors have in common, first alone and then with the event type.
// exact reports whether the result matches none of the other failures that were counted.
func (f *facts) filterFor(class *failureClass) (filter inspect.Filter, exact bool) {
	base := inspect.Filter{State: states.Retrying}
	if !f.IsOnlySubscriber(class.subscriber) || f.hasFailureOfOthers(class.subscriber) {
		base.Subscriber = class.subscriber
	}

	texts := f.sharedPhrases(class)
	// A filter without an error text is safe only if all failures were counted. Uncounted failures
	// could have any error.
	if !f.countsOfClass(class).RetryingCapped {
		texts = append(texts, "")
	}

	for _, eventType := range slices.Compact([]string{"", f.sharedType(class)}) {
		for _, text := range texts {
			filter = base
			filter.EventType = eventType
			filter.ErrorContains = text
			if !f.matchesOtherClass(filter, class) {
				return filter, true
			}
		}
	}

	if len(texts) > 0 {
		base.ErrorContains = texts[0]
	}
	return base, false
}

// countsOfClass returns the counts of the class's subscriber, or the totals if the class does not
// belong to a single subscriber.
func (f *facts) countsOfClass(class *failureClass) *states.Counts {
	if class.subscriber == "" {
		return &f.Total
	}
	return f.PerSubscriber[class.subscriber]
}

// hasFailureOfOthers reports whether any failure does not belong to subscriber alone.
func (f *facts) hasFailureOfOthers(subscriber string) bool {
	for _, failure := range f.failures {
		if failure.soleSubscriber() != subscriber {
			return true
		}
	}
	return false
}

// matchesOtherClass reports whether filter may match a failure outside class. A truncated error
// counts as a match, because its missing part is unknown.
func (f *facts) matchesOtherClass(filter inspect.Filter, class *failureClass) bool {
	text := strings.ToLower(filter.ErrorContains)
	for part, failure := range f.failures {
		switch {
		case class.parts[part]:
		case filter.Subscriber != "" && !slices.Contains(failure.Subscribers, filter.Subscriber):
		case filter.EventType != "" && filter.EventType != failure.EventType:
		case failure.truncated || strings.Contains(failure.lowerError, text):
			return true
		}
	}
	return false
}

// sharedType returns the event type that all failures of class have. It returns "" if the types
// differ, or if the type is not printable.
func (f *facts) sharedType(class *failureClass) string {
	eventType := f.failures[class.first].EventType
	if strings.ContainsFunc(eventType, unprintable) {
		return ""
	}
	for part := range class.parts {
		if f.failures[part].EventType != eventType {
			return ""
		}
	}
	return eventType
}

// sharedPhrases returns the phrases that occur in every error of class, in order of preference.
func (f *facts) sharedPhrases(class *failureClass) []string {
	return slices.DeleteFunc(phrases(f.failures[class.first].LastError), func(phrase string) bool {
		for part := range class.parts {
			if !strings.Contains(f.failures[part].LastError, phrase) {
				return true
			}
		}
		return false
	})
}

// phrases returns candidates for [inspect.Filter].ErrorContains: the pieces of lastError between
// its ids, numbers and quoted strings, longest first. Each long piece is preceded by a shortened
// version. Every phrase can pass through a terminal or a web form unchanged.
func phrases(lastError string) (all []string) {
	const maxPieces = 8 // Each piece is tested against every failure.
	text := errtext.WithoutBrokerAddress(lastError)
	status := httpStatus.FindString(text)
	text = status + variableParts.ReplaceAllString(text[len(status):], "\n")
	pieces := strings.FieldsFunc(strings.ReplaceAll(text, "  ", "\n"), unprintable)
	slices.SortStableFunc(pieces, func(a, b string) int { return len(b) - len(a) })
	for _, piece := range pieces[:min(maxPieces, len(pieces))] {
		piece = strings.Trim(piece, " .,:;")
		if piece != "" {
			all = append(all, firstWords(piece), piece)
		}
	}
	return slices.Compact(all)
}

// firstWords shortens phrase to at most shortPhraseLen characters, at a space if possible.
func firstWords(phrase string) string {
	short := fmt.Sprintf("%.*s", shortPhraseLen, phrase)
	space := strings.LastIndexByte(short, ' ')
	if short == phrase || space < 0 {
		return short
	}
	return short[:space]
}

func unprintable(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }
