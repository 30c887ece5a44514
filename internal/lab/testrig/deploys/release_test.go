package deploys

import (
	"maps"
	"slices"
	"strings"
)

// eventType is the type of an event, and never a pattern.
type eventType string

// eventTypes lists the types that histories publish. No release names the last two: they stand for
// all the other types that "Order*" and "*" match.
var eventTypes = []eventType{"OrderA", "OrderB", "Refund", "OrderZ", "Other"}

// subscription is one subscriber's part of a release.
type subscription struct {
	patterns    []string
	formerNames []string
	// givers states the author's intent: for a pattern, whose work the subscriber continues.
	givers map[string][]string
}

func matches(pattern string, t eventType) bool {
	prefix, wide := strings.CutSuffix(pattern, "*")
	return pattern == string(t) || wide && strings.HasPrefix(string(t), prefix)
}

func (s subscription) wants(t eventType) bool {
	return slices.ContainsFunc(s.patterns, func(pattern string) bool { return matches(pattern, t) })
}

// names reports whether s has t without a wildcard.
func (s subscription) names(t eventType) bool { return slices.Contains(s.patterns, string(t)) }

// taking returns a copy of s that also has pattern, and is meant to continue the work of giver.
func (s subscription) taking(pattern, giver string) subscription {
	s = s.with(pattern)
	if !slices.Contains(s.patterns, pattern) {
		pattern = "*"
	}
	givers := map[string][]string{}
	maps.Copy(givers, s.givers)
	givers[pattern] = append(slices.Clone(givers[pattern]), giver)
	s.givers = givers
	return s
}

// with returns a copy of s that also has pattern.
func (s subscription) with(pattern string) subscription {
	s.patterns = append(s.without(pattern).patterns, pattern)
	slices.Sort(s.patterns)
	if slices.Contains(s.patterns, "*") { // Subscribe allows no other pattern beside it.
		s.patterns = []string{"*"}
	}
	return s
}

// without returns a copy of s that lacks pattern.
func (s subscription) without(pattern string) subscription {
	s.patterns = slices.DeleteFunc(slices.Clone(s.patterns), func(p string) bool { return p == pattern })
	return s
}

// release holds the subscriptions of one version of a program, by subscriber. In its text form,
// "books<ledger=Order* refunds=Refund<books", books has the former name ledger, and the author
// means to hand the refunds over from books to refunds. No other type is meant to move.
type release map[string]subscription

func parseRelease(words []string) release {
	r := release{}
	for _, word := range words {
		left, patterns, _ := strings.Cut(word, "=")
		names := strings.Split(left, "<")
		s := subscription{formerNames: names[1:], givers: map[string][]string{}}
		for part := range strings.SplitSeq(patterns, ",") {
			fields := strings.Split(part, "<")
			s.patterns = append(s.patterns, fields[0])
			s.givers[fields[0]] = fields[1:]
		}
		r[names[0]] = s
	}
	return r
}

func (r release) String() string {
	var words []string
	for _, name := range r.names() {
		names := append([]string{name}, r[name].formerNames...)
		var parts []string
		for _, pattern := range r[name].patterns {
			parts = append(parts, strings.Join(append([]string{pattern}, r[name].givers[pattern]...), "<"))
		}
		words = append(words, strings.Join(names, "<")+"="+strings.Join(parts, ","))
	}
	return strings.Join(words, " ")
}

func (r release) names() []string { return slices.Sorted(maps.Keys(r)) }

func (r release) has(name string) bool { return len(r[name].patterns) > 0 }

func (r release) wants(t eventType) bool {
	return slices.ContainsFunc(r.names(), func(name string) bool { return r[name].wants(t) })
}

func (r release) equal(other release) bool { return r.String() == other.String() }

// subscribesLike reports whether two releases differ at most in their former names and givers.
func (r release) subscribesLike(other release) bool {
	return maps.EqualFunc(r, other, func(a, b subscription) bool { return slices.Equal(a.patterns, b.patterns) })
}
