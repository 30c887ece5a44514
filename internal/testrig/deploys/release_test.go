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
}

func (s subscription) wants(t eventType) bool {
	return slices.ContainsFunc(s.patterns, func(pattern string) bool {
		prefix, wide := strings.CutSuffix(pattern, "*")
		return pattern == string(t) || wide && strings.HasPrefix(string(t), prefix)
	})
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
// "books<ledger=Order*,Refund mail=OrderA", books has the former name ledger.
type release map[string]subscription

func parseRelease(words []string) release {
	r := release{}
	for _, word := range words {
		left, patterns, _ := strings.Cut(word, "=")
		names := strings.Split(left, "<")
		r[names[0]] = subscription{patterns: strings.Split(patterns, ","), formerNames: names[1:]}
	}
	return r
}

func (r release) String() string {
	var words []string
	for _, name := range r.names() {
		names := append([]string{name}, r[name].formerNames...)
		words = append(words, strings.Join(names, "<")+"="+strings.Join(r[name].patterns, ","))
	}
	return strings.Join(words, " ")
}

func (r release) names() []string { return slices.Sorted(maps.Keys(r)) }

func (r release) has(name string) bool { return len(r[name].patterns) > 0 }

func (r release) equal(other release) bool { return r.String() == other.String() }

// subscribesLike reports whether two releases differ at most in their former names.
func (r release) subscribesLike(other release) bool {
	return maps.EqualFunc(r, other, func(a, b subscription) bool { return slices.Equal(a.patterns, b.patterns) })
}
