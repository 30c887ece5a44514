package dispatch

import "strings"

// pattern is the event type of a subscription, split at each "*". A "*" matches any run of
// characters, like "%" in SQL's LIKE. Nothing else is special.
type pattern []string

func newPattern(eventType string) pattern { return strings.Split(eventType, "*") }

// literal reports whether the pattern names one type.
func (p pattern) literal() bool { return len(p) == 1 }

func (p pattern) matches(eventType string) bool {
	rest, found := strings.CutPrefix(eventType, p[0])
	if !found || p.literal() {
		return found && rest == ""
	}
	for _, part := range p[1 : len(p)-1] {
		if _, rest, found = strings.Cut(rest, part); !found {
			return false
		}
	}
	return strings.HasSuffix(rest, p[len(p)-1])
}

// overlaps reports whether some type matches both patterns.
func (p pattern) overlaps(q pattern) bool {
	switch {
	case p.literal():
		return q.matches(p[0])
	case q.literal():
		return p.matches(q[0])
	}
	// The stars of each can take the inner parts of the other, so only the ends must agree.
	pEnd, qEnd := p[len(p)-1], q[len(q)-1]
	return (strings.HasPrefix(p[0], q[0]) || strings.HasPrefix(q[0], p[0])) &&
		(strings.HasSuffix(pEnd, qEnd) || strings.HasSuffix(qEnd, pEnd))
}
