package periods

import (
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/typepattern"
)

var like = strings.NewReplacer(`\`, `\\`, `%`, `\%`, `_`, `\_`, `*`, `%`)

// Patterns returns the types of subscriptions as patterns for LIKE ANY.
func Patterns(types []string) []string {
	patterns := make([]string, len(types))
	for i, eventType := range types {
		patterns[i] = like.Replace(eventType)
	}
	return patterns
}

var unlike = strings.NewReplacer(`\\`, `\`, `\%`, `%`, `\_`, `_`, `%`, `*`)

// Types is the inverse of [Patterns].
func Types(patterns []string) []string {
	types := make([]string, len(patterns))
	for i, pattern := range patterns {
		types[i] = unlike.Replace(pattern)
	}
	return types
}

// Uncovered returns those of types that can match an event which no type of served matches.
func Uncovered(types, served []string) []string {
	uncovered := []string{}
	for _, eventType := range types {
		narrow := typepattern.New(eventType)
		covered := slices.ContainsFunc(served, func(wide string) bool { return typepattern.New(wide).Covers(narrow) })
		if !covered {
			uncovered = append(uncovered, eventType)
		}
	}
	return uncovered
}

// overlap reports whether an event can match a type of both lists.
func overlap(these, those []string) bool {
	for _, a := range these {
		for _, b := range those {
			if typepattern.New(a).Overlaps(typepattern.New(b)) {
				return true
			}
		}
	}
	return false
}

// Union returns the types of both lists, sorted. The result is never nil, which SQL takes for NULL.
func Union(these, those []string) []string {
	all := append([]string{}, these...)
	all = append(all, those...)
	slices.Sort(all)
	return slices.Compact(all)
}
