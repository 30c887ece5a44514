package admin

import "github.com/outbox/outbox/internal/lib/words"

// Number is a count that may be a lower bound. This package stops counting at a limit, so that a
// status check stays fast on a large backlog.
type Number struct {
	// N is the number of items that were counted.
	N int64
	// AtLeast is true if counting stopped at the limit, so that the real number may be higher.
	AtLeast bool
}

// String formats the number for display, such as "1,284", or "10,000+" for a lower bound.
func (n Number) String() string {
	if n.AtLeast {
		return words.Count(min(n.N, ProblemsAtMost)) + "+"
	}
	return words.Count(n.N)
}

// Of formats the number with a noun, such as "1 event" or "10,000+ events". Pass the singular.
func (n Number) Of(noun string) string {
	if n.AtLeast {
		return n.String() + " " + words.Plural(noun)
	}
	return words.Quantity(n.N, noun)
}
