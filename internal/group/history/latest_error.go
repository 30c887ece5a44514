package history

// LatestError returns the text of the subscriber's latest error, and whether it has had one.
func (r *Recorder) LatestError(subscriber string) (string, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	failure, failed := r.failures[r.storedName(subscriber)]
	return failure.Reason, failed
}
