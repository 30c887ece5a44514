package queue

// NoteErasures takes in the database's count of erasures. The count does not say which aggregate is
// gone. So after a change no event in memory starts before it has been read again.
func (ls *Lanes) NoteErasures(count int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if count == ls.erasures {
		return
	}
	ls.erasures = count
	ls.unload()
	for _, r := range ls.inFlight { // a handler can give them back untried
		r.stale = true
	}
}
