package queue

// suspects are the events that were in a batch which failed as a whole. Any of them may be the
// cause, so each is handled alone. Otherwise the cause would spoil the next batch too, and every
// earlier event of its aggregate would wait for a retry.
//
// The value is an aggregate's last such id. It outlives the lane, which the retry empties.
type suspects map[Aggregate]int64

// maxSuspects bounds the aggregates. To forget one costs it another retry.
const maxSuspects = 10_000

func (s suspects) add(run Run) {
	if len(s) >= maxSuspects {
		clear(s)
	}
	s[run[0].Aggregate] = run[len(run)-1].ID
}

func (s suspects) has(r *Row) bool {
	last, there := s[r.Aggregate]
	return there && r.ID <= last
}

// take is has for a row that a handler gets. It forgets the aggregate after its last suspect.
func (s suspects) take(r *Row) bool {
	last, there := s[r.Aggregate]
	if there && r.ID >= last {
		delete(s, r.Aggregate)
	}
	return there && r.ID <= last
}
