package periods

import (
	"slices"
	"strings"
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

// Uncovered returns those of types that can match an event which no type of served matches.
func Uncovered(types, served []string) []string {
	uncovered := []string{}
	for _, eventType := range types {
		covered := slices.ContainsFunc(served, func(wide string) bool { return covers(wide, eventType) })
		if !covered {
			uncovered = append(uncovered, eventType)
		}
	}
	return uncovered
}

// covers reports whether wide matches every event type that narrow matches. It matches narrow as
// plain text, in which only a "*" of wide can take a "*".
func covers(wide, narrow string) bool {
	parts := strings.Split(wide, "*")
	if len(parts) == 1 {
		return wide == narrow
	}
	rest, found := strings.CutPrefix(narrow, parts[0])
	if !found {
		return false
	}
	for _, part := range parts[1 : len(parts)-1] {
		_, rest, found = strings.Cut(rest, part)
		if !found {
			return false
		}
	}
	return strings.HasSuffix(rest, parts[len(parts)-1])
}

// mayOverlap reports whether an event can match a type of both lists. For two types with a
// wildcard it assumes so.
func mayOverlap(these, those []string) bool {
	for _, a := range these {
		for _, b := range those {
			wildcards := strings.Contains(a, "*") && strings.Contains(b, "*")
			if wildcards || covers(a, b) || covers(b, a) {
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
