// Package idrange has ranges of event ids, and their form as parameters of a query.
package idrange

import (
	"fmt"
	"math"
	"strings"
)

// A block is the range of ids that one row of events.outbox_mark covers.
const (
	// BlockBits is the number of low bits of an id that give its position within its block.
	BlockBits = 10
	// BlockSize is the number of ids in a block.
	BlockSize = 1 << BlockBits
)

// Span is a range of ids, both ends included.
type Span struct{ First, Last int64 }

// Range formats s as an int8range.
func (s Span) Range() string {
	if s.Last == math.MaxInt64 { // It would overflow as an inclusive bound.
		return fmt.Sprintf("[%d,)", s.First)
	}
	return fmt.Sprintf("[%d,%d]", s.First, s.Last)
}

// Multirange formats spans as an int8multirange.
func Multirange(spans []Span) string {
	ranges := make([]string, len(spans))
	for i, s := range spans {
		ranges[i] = s.Range()
	}
	return "{" + strings.Join(ranges, ",") + "}"
}
