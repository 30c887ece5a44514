package queue

// NoteErasures prevents the delivery of in-memory copies of events that an operator has erased or
// made dead letters. count is the database's erasure counter. The counter does not identify the
// events, so whenever it has changed, every event must be reloaded before it can start.
func (ls *Lanes) NoteErasures(count int64) (changed bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if count == ls.erasures {
		return false
	}
	ls.erasures = count
	ls.unload()
	// Events that are being handled can still return to their queues: see [Lanes.putBack].
	for _, r := range ls.inFlight {
		r.stale = true
	}
	return true
}
