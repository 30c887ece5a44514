package queue

import "maps"

// blockedSet tracks head-of-line blocking. It maps an aggregate to the id from which its events
// wait in the database behind a failed event.
//
// Normally the aggregate's lane (its in-memory queue) reloads those events once the failed event's
// final outcome is committed. But a handler that is still running on another worker can also
// resolve the failed event. Fetches then no longer report the aggregate's new events as blocked,
// and only this set keeps them from overtaking the waiting ones.
type blockedSet struct {
	from     map[Aggregate]int64
	awaiting awaiting // see [Lanes.HurryBlocked]
	removed  int      // the entries that were deleted since from was allocated
	budget   *Budget
}

const (
	// maxBlocked limits the blocked aggregates of all subscribers together. The waiting events of
	// further ones are left to the sweep, the fetch loop's background scan for missed events.
	maxBlocked = 100_000
	// minBlocked is the number that a subscriber may remember beyond that limit.
	minBlocked = 500
	// blockedBytes is the approximate size of an entry, which counts against the [Budget].
	blockedBytes = 80
)

// newBlockedSet returns an empty set. budget is nil if the subscriber shares its memory with none.
func newBlockedSet(budget *Budget) blockedSet {
	if budget == nil {
		budget = &Budget{}
	}
	return blockedSet{from: map[Aggregate]int64{}, awaiting: awaiting{listed: map[Aggregate]bool{}}, budget: budget}
}

// add records that the aggregate is blocked from id on. The lowest id wins.
func (b *blockedSet) add(key Aggregate, id int64) (remembered bool) {
	from, known := b.from[key]
	switch {
	case known:
		b.from[key] = min(from, id)
	case len(b.from) < minBlocked || b.budget.blocked.Load() < maxBlocked:
		b.from[key] = id
		b.budget.blocked.Add(1)
	default:
		return false
	}
	return true
}

// take removes the aggregate's entry, and returns the id from which its lane must reload.
func (b *blockedSet) take(key Aggregate) (from int64, known bool) {
	from, known = b.from[key]
	if !known {
		return 0, false
	}
	delete(b.from, key)
	b.budget.blocked.Add(-1)
	b.removed++
	if b.removed > len(b.from) {
		b.shrink()
	}
	return from, true
}

// shrink frees the memory of the deleted entries, which a map would keep.
func (b *blockedSet) shrink() {
	b.from = maps.Collect(maps.All(b.from))
	b.removed = 0
	order := b.awaiting.order
	b.awaiting = awaiting{listed: map[Aggregate]bool{}}
	for _, key := range order {
		if _, blocked := b.from[key]; blocked {
			b.awaiting.push(key)
		}
	}
}
