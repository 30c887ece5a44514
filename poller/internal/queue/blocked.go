package queue

// blockedFrom tracks head-of-line blocking. It maps an aggregate to the id from which its events
// wait in the database behind a failed event.
//
// Normally the aggregate's lane (its in-memory queue) reloads those events once the failed event's
// final outcome is committed. But an operator, or a handler that is still running on another
// worker, can also resolve the failed event. Fetches then no longer report the aggregate's new
// events as blocked, and only this map keeps them from overtaking the waiting ones.
type blockedFrom map[Aggregate]int64

// maxBlocked limits the map to about 6 MB. The waiting events of further aggregates are left to the
// sweep, the fetch loop's background scan for missed events.
const maxBlocked = 100_000

// add records that the aggregate is blocked from id on. The lowest id wins.
func (b blockedFrom) add(key Aggregate, id int64) {
	from, known := b[key]
	if (known && id < from) || (!known && len(b) < maxBlocked) {
		b[key] = id
	}
}

// take removes the aggregate's entry, and returns the id from which its lane must reload.
func (b blockedFrom) take(key Aggregate) (from int64, known bool) {
	from, known = b[key]
	if known {
		delete(b, key)
	}
	return from, known
}
