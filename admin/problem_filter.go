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
	// searchedError is the part in which a filter is tested. Workers store no more, but the poller
	// of an adopted table may have.
	searchedError = 2048
	// shownError is the part that a problem shows.
	shownError = 300
	// shortPhrase is the part that a filter quotes, if that identifies the error.
	shortPhrase = 40
)

// failing is an event in retry, with the delivery that says why.
type failing struct {
	Lack
	eventType, aggregateType string
	// subscribers wait for the retry. A failure in the event's own row can have several, or none.
	subscribers []string
	lowerError  string // LastError in lower case, up to searchedError
	truncated   bool   // the stored error is longer than lowerError
}

// noteFailure records that an event is in retry for a subscriber.
func (f *facts) noteFailure(s *standing, l Lack) {
	part := l.part(s.ID)
	failure, seen := f.failing[part]
	if !seen {
		searched := firstRunes(l.LastError, searchedError)
		failure = failing{
			Lack:          l,
			eventType:     s.EventType,
			aggregateType: s.AggregateType,
			lowerError:    strings.ToLower(searched),
			truncated:     len(searched) < len(l.LastError),
		}
		failure.LastError = firstRunes(searched, shownError)
	}
	if l.Subscriber != "" {
		failure.subscribers = append(failure.subscribers, l.Subscriber)
	}
	f.failing[part] = failure
}

// owner returns the only subscriber that waits for the retry, or "".
func (l failing) owner() string {
	if len(l.subscribers) != 1 {
		return ""
	}
	return l.subscribers[0]
}

// filterFor returns a filter that finds all failures of a kind. exact reports whether it finds no
// other failure among those that were counted.
func (f *facts) filterFor(k *kind) (filter Filter, exact bool) {
	base := Filter{State: Retrying}
	if !f.alone(k.subscriber) || f.hasOtherOwner(k.subscriber) {
		base.Subscriber = k.subscriber
	}
	texts := f.sharedPhrases(k)
	if !f.tallyOf(k).moreRetrying { // otherwise the uncounted events can have any error
		texts = append(texts, "")
	}
	for _, eventType := range slices.Compact([]string{"", f.sharedType(k)}) {
		for _, text := range texts {
			filter = base
			filter.EventType = eventType
			filter.ErrorContains = text
			if !f.findsOthers(filter, k) {
				return filter, true
			}
		}
	}
	if len(texts) > 0 {
		base.ErrorContains = texts[0]
	}
	return base, false
}

// tallyOf returns the narrowest tally that counts all failures of a kind.
func (f *facts) tallyOf(k *kind) *tally {
	if k.subscriber == "" {
		return &f.total
	}
	return f.subscribers[k.subscriber]
}

// hasOtherOwner reports whether some failure is not this subscriber's.
func (f *facts) hasOtherOwner(subscriber string) bool {
	for _, l := range f.failing {
		if l.owner() != subscriber {
			return true
		}
	}
	return false
}

// findsOthers reports whether a filter can find a failure that is not of a kind.
func (f *facts) findsOthers(filter Filter, k *kind) bool {
	text := strings.ToLower(filter.ErrorContains)
	for part, l := range f.failing {
		switch {
		case k.parts[part]:
		case filter.Subscriber != "" && !slices.Contains(l.subscribers, filter.Subscriber):
		case filter.EventType != "" && filter.EventType != l.eventType:
		case l.truncated || strings.Contains(l.lowerError, text):
			return true
		}
	}
	return false
}

// sharedType returns the event type of all failures of a kind, or "".
func (f *facts) sharedType(k *kind) string {
	eventType := f.failing[k.first].eventType
	if strings.ContainsFunc(eventType, unprintable) {
		return ""
	}
	for part := range k.parts {
		if f.failing[part].eventType != eventType {
			return ""
		}
	}
	return eventType
}

// sharedPhrases returns texts that all errors of a kind contain, the best for a filter first.
func (f *facts) sharedPhrases(k *kind) []string {
	return slices.DeleteFunc(phrases(f.failing[k.first].LastError), func(phrase string) bool {
		for part := range k.parts {
			if !strings.Contains(f.failing[part].LastError, phrase) {
				return true
			}
		}
		return false
	})
}

// phrases returns the pieces of an error between its ids, numbers and quoted texts, the longest
// first. A long piece is preceded by its beginning. Each survives a terminal and a form unchanged.
func phrases(lastError string) (all []string) {
	const most = 8 // each is tested against every failure
	text := errtext.Answer(lastError)
	status := httpStatus.FindString(text)
	text = status + particular.ReplaceAllString(text[len(status):], "\n")
	pieces := strings.FieldsFunc(strings.ReplaceAll(text, "  ", "\n"), unprintable)
	slices.SortStableFunc(pieces, func(a, b string) int { return len(b) - len(a) })
	for _, piece := range pieces[:min(most, len(pieces))] {
		piece = strings.Trim(piece, " .,:;")
		if piece != "" {
			all = append(all, firstWords(piece), piece)
		}
	}
	return slices.Compact(all)
}

// firstWords shortens a phrase to shortPhrase, at a space if it has one.
func firstWords(phrase string) string {
	short := firstRunes(phrase, shortPhrase)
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
