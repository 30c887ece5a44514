package checkpoint

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
)

// span is a range of ids that includes both ends.
type span struct{ first, last int64 }

// idSet is a set of ids, as ascending spans that do not touch. No method changes its receiver.
type idSet []span

func allIDs() idSet { return idSet{{BeforeAll + 1, math.MaxInt64}} }

// unite returns the ids of spans, which it sorts.
func unite(spans []span) (set idSet) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	for _, s := range spans {
		if n := len(set); n > 0 && s.first-1 <= set[n-1].last {
			set[n-1].last = max(set[n-1].last, s.last)
		} else {
			set = append(set, s)
		}
	}
	return set
}

// from returns the spans that end at or after id.
func (set idSet) from(id int64) idSet {
	i, _ := slices.BinarySearchFunc(set, id, func(s span, id int64) int { return cmp.Compare(s.last, id) })
	return set[i:]
}

// within returns the ids from first to last.
func (set idSet) within(first, last int64) (part idSet) {
	for _, s := range set.from(first) {
		s = span{max(s.first, first), min(s.last, last)}
		if s.first > s.last {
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
		rest = append(rest, set.within(previous+1, s.first-1)...)
		previous = s.last
	}
	return append(rest, set.after(previous)...)
}

func (set idSet) contains(id int64) bool {
	later := set.from(id)
	return len(later) > 0 && later[0].first <= id
}

// size returns the number of ids, which can exceed an int64.
func (set idSet) size() (n float64) {
	for _, s := range set {
		n += float64(uint64(s.last-s.first)) + 1
	}
	return n
}

// String returns the set as an int8multirange, which is unbounded at the lowest and the highest id.
func (set idSet) String() string {
	ranges := make([]string, len(set))
	for i, s := range set {
		var first, last string
		if s.first > BeforeAll+1 {
			first = strconv.FormatInt(s.first, 10)
		}
		if s.last < math.MaxInt64 {
			last = strconv.FormatInt(s.last, 10)
		}
		ranges[i] = "[" + first + "," + last + "]"
	}
	return "{" + strings.Join(ranges, ",") + "}"
}
