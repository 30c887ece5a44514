package tail

import (
	"math"
	"slices"
)

// unseen are the ids that `outbox tail` has not seen: the gaps, and all above the highest one.
//
// An event can still appear in a gap, because it gets its id before its transaction commits. If the
// transaction was rolled back, the gap stays. A role that may only SELECT cannot tell which, so no
// gap is given up. Each poll covers the newest gaps, and takes turns with the older ones.
type unseen struct {
	spans []span // rising, with something seen between them
	turn  int    // the first of the older gaps that the next poll takes
}

// span is a range of ids, both ends included.
type span struct{ first, last int64 }

const (
	// gapsInLook is how many of the newest gaps one poll covers, and how many of the older ones.
	gapsInLook = 100
	// mostGaps is how many gaps are remembered. The lowest ones are forgotten first.
	mostGaps = 10_000
)

// allUnseen returns every id.
func allUnseen() unseen { return unseen{spans: []span{{math.MinInt64, math.MaxInt64}}} }

// unseenAfter returns every id except for the newest events, which come in falling order. If there
// are as many as most, the table can contain older events: their ids are left out too.
func unseenAfter(newest []int64, most int) unseen {
	u := allUnseen()
	if len(newest) == most {
		u.spans[0].first = newest[most-1]
	}
	seen := slices.Clone(newest)
	slices.Reverse(seen)
	u.see(seen)
	return u
}

// see removes ids, which come in rising order.
func (u *unseen) see(ids []int64) {
	if len(ids) == 0 {
		return
	}
	left := make([]span, 0, len(u.spans)+len(ids))
	for _, s := range u.spans {
		for len(ids) > 0 && ids[0] <= s.last {
			id := ids[0]
			ids = ids[1:]
			if id < s.first {
				continue
			}
			if id > s.first {
				left = append(left, span{s.first, id - 1})
			}
			if id == s.last { // id + 1 could overflow
				s = span{1, 0}
				break
			}
			s.first = id + 1
		}
		if s.first <= s.last {
			left = append(left, s)
		}
	}
	u.spans = left[max(0, len(left)-mostGaps):]
}

// look returns the ranges of ids for the next poll, in rising order.
func (u *unseen) look() (first, last []int64) {
	newest := max(0, len(u.spans)-gapsInLook)
	if u.turn >= newest {
		u.turn = 0
	}
	older := u.spans[u.turn:min(newest, u.turn+gapsInLook)]
	u.turn += len(older)
	for _, part := range [][]span{older, u.spans[newest:]} {
		for _, s := range part {
			first = append(first, s.first)
			last = append(last, s.last)
		}
	}
	return first, last
}
