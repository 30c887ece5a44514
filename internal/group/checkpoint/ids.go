package checkpoint

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// idSet is a set of ids, as ascending spans that do not touch. No method changes its receiver.
type idSet []idrange.Span

func allIDs() idSet { return idSet{{First: BeforeAll + 1, Last: math.MaxInt64}} }

// unite returns the ids of spans, which it sorts.
func unite(spans []idrange.Span) (set idSet) {
	slices.SortFunc(spans, func(a, b idrange.Span) int { return cmp.Compare(a.First, b.First) })
	for _, s := range spans {
		if n := len(set); n > 0 && s.First-1 <= set[n-1].Last {
			set[n-1].Last = max(set[n-1].Last, s.Last)
		} else {
			set = append(set, s)
		}
	}
	return set
}

// from returns the spans that end at or after id.
func (set idSet) from(id int64) idSet {
	i, _ := slices.BinarySearchFunc(set, id, func(s idrange.Span, id int64) int { return cmp.Compare(s.Last, id) })
	return set[i:]
}

// within returns the ids from first to last.
func (set idSet) within(first, last int64) (part idSet) {
	for _, s := range set.from(first) {
		s = idrange.Span{First: max(s.First, first), Last: min(s.Last, last)}
		if s.First > s.Last {
			break
		}
		part = append(part, s)
	}
	return part
}

func (set idSet) upTo(id int64) idSet { return set.within(BeforeAll, id) }

func (set idSet) after(id int64) idSet {
	if id == math.MaxInt64 {
		return nil
	}
	return set.within(id+1, math.MaxInt64)
}

func (set idSet) without(other idSet) (rest idSet) {
	previous := BeforeAll
	for _, s := range other {
		rest = append(rest, set.within(previous+1, s.First-1)...)
		previous = s.Last
	}
	return append(rest, set.after(previous)...)
}

func (set idSet) contains(id int64) bool {
	later := set.from(id)
	return len(later) > 0 && later[0].First <= id
}

// size returns the number of ids, which can exceed an int64.
func (set idSet) size() (n float64) {
	for _, s := range set {
		n += float64(uint64(s.Last-s.First)) + 1
	}
	return n
}

// String returns the set as an int8multirange, which is unbounded at the lowest and the highest id.
func (set idSet) String() string {
	lowest := fmt.Sprintf("[%d,", BeforeAll+1)
	return strings.Replace(idrange.Multirange(set), lowest, "[,", 1)
}
