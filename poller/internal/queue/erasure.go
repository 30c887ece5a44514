package queue

import "slices"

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
	ls.outdate()
	return true
}

// Outdate makes the lanes reload every event before it can start.
func (ls *Lanes) Outdate() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.outdate()
}

func (ls *Lanes) outdate() {
	ls.unload()
	// Events that are being handled can still return to their queues: see [Lanes.putBack].
	for _, r := range ls.inFlight {
		r.stale = true
	}
}

// Running returns the sorted ids of the events in flight, except for the skipped ones. After
// [Lanes.Outdate], those are the events that are being handled, or whose outcomes are not written.
func (ls *Lanes) Running() []int64 {
	ids := []int64{}
	for _, r := range ls.InFlight() {
		if !r.skipped() {
			ids = append(ids, r.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
