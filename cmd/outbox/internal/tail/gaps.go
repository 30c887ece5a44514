package tail

import (
	"math"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// unseenIDs is the set of ids that `outbox tail` has not seen: the gaps, and all ids above the
// highest one.
//
// An event can still appear in a gap, because its id is allocated before its transaction commits.
// After a rollback, the gap stays forever. A role that may only SELECT cannot tell an open
// transaction from a rollback, so gaps do not time out. Each poll covers the newest gaps, and
// rotates through the older ones.
type unseenIDs struct {
	spans     []idrange.Span // ascending and not adjacent
	nextOlder int            // the index of the first older gap for the next poll
}

const (
	// gapsPerPoll is how many of the newest gaps one poll covers, and how many of the older ones.
	gapsPerPoll = 100
	// maxGaps is how many gaps are remembered. The lowest ones are forgotten first.
	maxGaps = 10_000
)

// allUnseen returns every id.
func allUnseen() unseenIDs {
	return unseenIDs{spans: []idrange.Span{{First: math.MinInt64, Last: math.MaxInt64}}}
}

// unseenAfter returns every id except those in newest, which is in descending order. If newest has
// reached limit, the table may have older events, so all lower ids are excluded too.
func unseenAfter(newest []int64, limit int) unseenIDs {
	u := allUnseen()
	if len(newest) == limit {
		u.spans[0].First = newest[limit-1]
	}
	u.markSeen(slices.Sorted(slices.Values(newest)))
	return u
}

// markSeen removes ids, which must be in ascending order.
func (u *unseenIDs) markSeen(ids []int64) {
	if len(ids) == 0 {
		return
	}
	left := make([]idrange.Span, 0, len(u.spans)+len(ids))
	for _, s := range u.spans {
		for len(ids) > 0 && ids[0] <= s.Last {
			id := ids[0]
			ids = ids[1:]
			if id < s.First {
				continue
			}
			if id > s.First {
				left = append(left, idrange.Span{First: s.First, Last: id - 1})
			}
			if id == s.Last { // id + 1 could overflow
				s = idrange.Span{First: 1, Last: 0} // an empty span
				break
			}
			s.First = id + 1
		}
		if s.First <= s.Last {
			left = append(left, s)
		}
	}
	u.spans = left[max(0, len(left)-maxGaps):]
}

// nextRanges returns the id ranges for the next poll, in ascending order, and advances the
// rotation.
func (u *unseenIDs) nextRanges() (first, last []int64) {
	newest := max(0, len(u.spans)-gapsPerPoll)
	if u.nextOlder >= newest {
		u.nextOlder = 0
	}
	older := u.spans[u.nextOlder:min(newest, u.nextOlder+gapsPerPoll)]
	u.nextOlder += len(older)
	for _, s := range slices.Concat(older, u.spans[newest:]) {
		first = append(first, s.First)
		last = append(last, s.Last)
	}
	return first, last
}
