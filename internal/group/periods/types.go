package periods

import (
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/typepattern"
)

var toLike = strings.NewReplacer(`\`, `\\`, `%`, `\%`, `_`, `\_`, `*`, `%`)

// Patterns converts subscription types, in which "*" is a wildcard, to SQL LIKE patterns.
func Patterns(types []string) []string {
	patterns := make([]string, len(types))
	for i, eventType := range types {
		patterns[i] = toLike.Replace(eventType)
	}
	return patterns
}

// Uncovered returns the elements of types that can match an event that no element of served
// matches.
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

// Omit returns the elements of types that are not elements of others. Unlike [Uncovered], it does
// not expand patterns. The result is never nil.
func Omit(types, others []string) []string {
	return slices.DeleteFunc(Union(types, nil), func(name string) bool { return slices.Contains(others, name) })
}

// Union returns the sorted, distinct types of both lists. The result is never nil, because a nil
// slice would be sent as SQL NULL.
func Union(these, those []string) []string {
	all := append([]string{}, these...)
	all = append(all, those...)
	slices.Sort(all)
	return slices.Compact(all)
}
