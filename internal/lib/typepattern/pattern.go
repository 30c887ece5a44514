// Package typepattern matches event types against the wildcard patterns of subscriptions.
package typepattern

import "strings"

// Pattern is the event type of a subscription, split at each "*". A "*" matches any run of
// characters, like "%" in SQL's LIKE. Nothing else is special.
type Pattern []string

// New returns the pattern of a subscription's event type.
func New(eventType string) Pattern { return strings.Split(eventType, "*") }

// Literal reports whether the pattern has no wildcard.
func (p Pattern) Literal() bool { return len(p) == 1 }

// Matches reports whether eventType matches the pattern.
func (p Pattern) Matches(eventType string) bool {
	rest, found := strings.CutPrefix(eventType, p[0])
	if !found || p.Literal() {
		return found && rest == ""
	}
	for _, part := range p[1 : len(p)-1] {
		_, rest, found = strings.Cut(rest, part)
		if !found {
			return false
		}
	}
	return strings.HasSuffix(rest, p[len(p)-1])
}

// Covers reports whether p matches every type that q matches. Treating q as plain text is enough,
// because only a wildcard in p can match a "*" in q.
func (p Pattern) Covers(q Pattern) bool { return p.Matches(strings.Join(q, "*")) }

// Overlaps reports whether some type matches both patterns.
func (p Pattern) Overlaps(q Pattern) bool {
	switch {
	case p.Literal():
		return q.Matches(p[0])
	case q.Literal():
		return p.Matches(q[0])
	}
	// Each pattern's wildcards can absorb the other's middle parts, so only the prefixes and
	// suffixes must be compatible.
	pEnd := p[len(p)-1]
	qEnd := q[len(q)-1]
	return (strings.HasPrefix(p[0], q[0]) || strings.HasPrefix(q[0], p[0])) &&
		(strings.HasSuffix(pEnd, qEnd) || strings.HasSuffix(qEnd, pEnd))
}

// Intersect returns patterns that together match exactly the types that match both a and b.
func Intersect(a, b string) []string {
	switch {
	case !New(a).Overlaps(New(b)):
		return nil
	case New(a).Covers(New(b)):
		return []string{b}
	case New(b).Covers(New(a)):
		return []string{a}
	case a[0] == '*' && b[0] == '*': // Either wildcard can end first.
		return withPrefix("*", append(Intersect(a[1:], b), Intersect(a, b[1:])...))
	case a[0] == '*': // The wildcard ends here, or takes the next byte of b.
		return append(Intersect(a[1:], b), withPrefix(b[:1], Intersect(a, b[1:]))...)
	case b[0] == '*':
		return Intersect(b, a)
	}
	return withPrefix(a[:1], Intersect(a[1:], b[1:]))
}

func withPrefix(prefix string, patterns []string) []string {
	for i := range patterns {
		patterns[i] = prefix + patterns[i]
	}
	return patterns
}
