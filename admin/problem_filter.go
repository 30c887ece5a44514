package admin

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// The lengths of an error's parts, in characters.
const (
	// searchedErrorLen is the part in which a filter is tested. Workers store no more, but the poller
	// of an adopted table may have.
	searchedErrorLen = 2048
	// shownErrorLen is the part that a problem shows.
	shownErrorLen = 300
	// shortPhraseLen is the part that a filter quotes, if that identifies the error.
	shortPhraseLen = 40
)

// failedDelivery is an event in retry, with the delivery that says why.
type failedDelivery struct {
	Lack
	eventType, aggregateType string
	// subscribers wait for the retry. A failure in the event's own row can have several, or none.
	subscribers []string
	lowerError  string // LastError in lower case, up to searchedError
	truncated   bool   // the stored error is longer than lowerError
}

// recordFailure records that an event is in retry for a subscriber.
func (f *statusFacts) recordFailure(s *eventState, l Lack) {
	part := l.part(s.ID)
	failure, seen := f.failures[part]
	if !seen {
		searched := firstRunes(l.LastError, searchedErrorLen)
		failure = failedDelivery{
			Lack:          l,
			eventType:     s.EventType,
			aggregateType: s.AggregateType,
			lowerError:    strings.ToLower(searched),
			truncated:     len(searched) < len(l.LastError),
		}
		failure.LastError = firstRunes(searched, shownErrorLen)
	}
	if l.Subscriber != "" {
		failure.subscribers = append(failure.subscribers, l.Subscriber)
	}
	f.failures[part] = failure
}

// soleSubscriber returns the only subscriber that waits for the retry, or "".
func (d failedDelivery) soleSubscriber() string {
	if len(d.subscribers) != 1 {
		return ""
	}
	return d.subscribers[0]
}

// filterFor returns a filter that finds all failures of a kind. exact reports whether it finds no
// other failure among those that were counted.
func (f *statusFacts) filterFor(class *failureClass) (filter Filter, exact bool) {
	base := Filter{State: Retrying}
	if !f.isOnlySubscriber(class.subscriber) || f.hasFailureOfOthers(class.subscriber) {
		base.Subscriber = class.subscriber
	}
	texts := f.sharedPhrases(class)
	if !f.countsOfClass(class).retryingCapped { // otherwise the uncounted events can have any error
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

// countsOfClass returns the narrowest tally that counts all failures of a kind.
func (f *statusFacts) countsOfClass(class *failureClass) *eventCounts {
	if class.subscriber == "" {
		return &f.total
	}
	return f.subscribers[class.subscriber]
}

// hasFailureOfOthers reports whether some failure is not this subscriber's.
func (f *statusFacts) hasFailureOfOthers(subscriber string) bool {
	for _, failure := range f.failures {
		if failure.soleSubscriber() != subscriber {
			return true
		}
	}
	return false
}

// matchesOtherClass reports whether a filter can find a failure that is not of a kind.
func (f *statusFacts) matchesOtherClass(filter Filter, class *failureClass) bool {
	text := strings.ToLower(filter.ErrorContains)
	for part, failure := range f.failures {
		switch {
		case class.parts[part]:
		case filter.Subscriber != "" && !slices.Contains(failure.subscribers, filter.Subscriber):
		case filter.EventType != "" && filter.EventType != failure.eventType:
		case failure.truncated || strings.Contains(failure.lowerError, text):
			return true
		}
	}
	return false
}

// sharedType returns the event type of all failures of a kind, or "".
func (f *statusFacts) sharedType(class *failureClass) string {
	eventType := f.failures[class.first].eventType
	if strings.ContainsFunc(eventType, unprintable) {
		return ""
	}
	for part := range class.parts {
		if f.failures[part].eventType != eventType {
			return ""
		}
	}
	return eventType
}

// sharedPhrases returns texts that all errors of a kind contain, the best for a filter first.
func (f *statusFacts) sharedPhrases(class *failureClass) []string {
	return slices.DeleteFunc(phrases(f.failures[class.first].LastError), func(phrase string) bool {
		for part := range class.parts {
			if !strings.Contains(f.failures[part].LastError, phrase) {
				return true
			}
		}
		return false
	})
}

// phrases returns the pieces of an error between its ids, numbers and quoted texts, the longest
// first. A long piece is preceded by its beginning. Each survives a terminal and a form unchanged.
func phrases(lastError string) (all []string) {
	const maxPieces = 8 // each is tested against every failure
	text := errtext.Answer(lastError)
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

// firstWords shortens a phrase to shortPhrase, at a space if it has one.
func firstWords(phrase string) string {
	short := firstRunes(phrase, shortPhraseLen)
	space := strings.LastIndexByte(short, ' ')
	if short == phrase || space < 0 {
		return short
	}
	return short[:space]
}

// firstRunes returns up to n characters of a text. The result does not keep the rest in memory.
func firstRunes(text string, n int) string {
	for offset := range text {
		if n == 0 {
			return strings.Clone(text[:offset])
		}
		n--
	}
	return text
}

func unprintable(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }
