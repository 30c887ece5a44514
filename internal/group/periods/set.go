package periods

import (
	"slices"

	"github.com/outbox/outbox/internal/lib/typepattern"
)

// Set holds the event types that match a pattern of Include, and none of Exclude.
//
// That form cannot express an exception to an exception, such as "all but Order*, and OrderPaid".
// [Set.Union] and [Set.Without] then return a larger set, so that events wait rather than get lost.
type Set struct{ Include, Exclude []string }

// NewSet returns the set without the patterns that have no effect.
func NewSet(include, exclude []string) Set {
	include = Union(Uncovered(include, exclude), nil)
	exclude = slices.DeleteFunc(Union(exclude, nil), func(pattern string) bool {
		return !slices.ContainsFunc(include, func(other string) bool { return typepattern.New(other).Overlaps(typepattern.New(pattern)) })
	})
	return Set{include, exclude}
}

// IsEmpty reports whether the set has no type.
func (s Set) IsEmpty() bool { return len(Uncovered(s.Include, s.Exclude)) == 0 }

// Has reports whether the set has eventType.
func (s Set) Has(eventType string) bool {
	return Matches(s.Include, eventType) && !Matches(s.Exclude, eventType)
}

// Within returns the types of s that match one of patterns.
func (s Set) Within(patterns ...string) Set { return s.Intersect(Set{Include: patterns}) }

// Except returns the types of s that match none of patterns.
func (s Set) Except(patterns ...string) Set { return NewSet(s.Include, Union(s.Exclude, patterns)) }

// Intersect returns the types that both sets have.
func (s Set) Intersect(other Set) Set {
	return NewSet(Intersect(s.Include, other.Include), Union(s.Exclude, other.Exclude))
}

// Union returns the types of both sets.
func (s Set) Union(other Set) Set {
	exclude := slices.DeleteFunc(Union(s.Exclude, other.Exclude), func(pattern string) bool {
		return !s.Within(pattern).IsEmpty() || !other.Within(pattern).IsEmpty()
	})
	return NewSet(Union(s.Include, other.Include), exclude)
}

// Without returns the types of s that other does not have.
func (s Set) Without(other Set) Set {
	return s.Except(other.Include...).Union(s.Within(other.Exclude...))
}

// Matches reports whether eventType matches one of patterns.
func Matches(patterns []string, eventType string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return typepattern.New(p).Matches(eventType) })
}

// Intersect returns patterns for the types that match an element of both lists. None of them covers
// another, or repeated intersections would multiply their number.
func Intersect(these, those []string) (both []string) {
	for _, a := range these {
		parts := []string{a}
		if !Matches(those, a) {
			parts = nil
			for _, b := range those {
				parts = append(parts, typepattern.Intersect(a, b)...)
			}
		}
		for _, part := range parts {
			if !Matches(both, part) {
				both = Union(Uncovered(both, []string{part}), []string{part})
			}
		}
	}
	return both
}
