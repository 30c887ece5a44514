package queue

// This file skips events: it marks them as done for the subscribers that do not want them. Most
// subscribers skip most events, so they share one row and one outcome. That row is in flight for
// the first of them, and names the others in [Row.AlsoSkippedBy].
//
// The others do not know the event's id. If they read it again before it is settled, they may skip
// it twice, which only sets the same bit again.

// skipped reports whether the event only has to be marked as done. Such an event reaches no handler
// and blocks no other event.
func (r *Row) skipped() bool { return r.Unwanted && r.State == Pending && !r.Owed }

// skip passes a row to the settler as delivered, without calling a handler.
func (ls *Lanes) skip(r *Row) {
	r.lanes = ls
	ls.addInFlight(r)
	ls.charge(r, 1)
	ls.passToSettler(Outcome{Row: r, Result: Delivered})
}

// Skip skips a pending event for the given subscribers, and takes ownership of both arguments. It
// returns false if the event was in flight for all of them. Only the fetch loop may call it.
func (s *Set) Skip(r *Row, subscribers Subscribers) (fresh bool) {
	r.AlsoSkippedBy = subscribers
	for i := range subscribers.All() {
		subscribers.remove(i)
		r.Subscriber = i
		accepted := s.all[i].offerSkip(r)
		if accepted {
			s.countSharedSkip(r, 1)
			return true
		}
	}
	return false
}

// offerSkip skips r unless the event is in flight. In that case it removes the subscribers of the
// earlier row from r. It locks ls.mu.
func (ls *Lanes) offerSkip(r *Row) (accepted bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.closed {
		return false
	}
	if earlier := ls.inFlight[r.ID]; earlier != nil {
		for i := range earlier.AlsoSkippedBy.All() {
			r.AlsoSkippedBy.remove(i)
		}
		return false
	}
	ls.skip(r)
	return true
}

// sharedSkips totals the rows in flight that name a subscriber in [Row.AlsoSkippedBy]. They use up
// its capacity too. Otherwise only the first subscriber would wait for a slow settler, and would
// stop sharing fetches with the others.
type sharedSkips struct{ rows, bytes int }

// countSharedSkip updates the totals after r was skipped (sign 1) or settled (sign -1).
func (s *Set) countSharedSkip(r *Row, sign int) {
	bytes := sign * r.size()
	for i := range r.AlsoSkippedBy.All() {
		total := &s.all[i].sharedSkips
		total.rows += sign
		total.bytes += bytes
	}
}

// Covers is [Lanes.Covers] for one subscriber, including the skips that it shares.
func (s *Set) Covers(subscriber int, key Aggregate, id int64) bool {
	if s.all[subscriber].Covers(key, id) {
		return true
	}
	for _, ls := range s.all[:subscriber] {
		if ls.skipsFor(subscriber, id) {
			return true
		}
	}
	return false
}

// skipsFor reports whether a row in flight skips the event for another subscriber. It locks ls.mu.
func (ls *Lanes) skipsFor(subscriber int, id int64) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	r := ls.inFlight[id]
	return r != nil && r.AlsoSkippedBy.Has(subscriber)
}
