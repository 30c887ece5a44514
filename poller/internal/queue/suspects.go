package queue

// suspects tracks the events of batches that failed as a whole. Any of them may be the cause, so
// each is delivered alone. Otherwise the bad event would fail the next batch too, and every earlier
// event of its aggregate would have to wait for a retry.
//
// The map holds each aggregate's highest suspect id. The id is not stored in the aggregate's lane
// (its in-memory queue), because the lane is deleted while the retry waits.
type suspects map[Aggregate]int64

// maxSuspects limits the size of the map. A forgotten aggregate only needs one more retry.
const maxSuspects = 10_000

func (s suspects) add(run Run) {
	if len(s) >= maxSuspects {
		clear(s)
	}
	s[run[0].Aggregate] = run[len(run)-1].ID
}

func (s suspects) contains(r *Row) bool {
	last, ok := s[r.Aggregate]
	return ok && r.ID <= last
}

// take reports whether r, which is about to be handled, is a suspect. It removes the aggregate's
// entry once the last suspect is reached.
func (s suspects) take(r *Row) bool {
	last, ok := s[r.Aggregate]
	if ok && r.ID >= last {
		delete(s, r.Aggregate)
	}
	return ok && r.ID <= last
}
