package pause

import "time"

const (
	// restFactor limits a periodic scan to a hundredth of the time. A worker has two such scans.
	restFactor = 100
	maxRest    = time.Minute
)

// Rest spaces out a periodic scan whose cost has no bound. While an old snapshot exists, a scan of
// the unpublished events also visits all that were published since, and LIMIT does not count those.
// The zero value is ready to use.
type Rest struct{ previous time.Duration }

// After records how long a scan took, and returns the minimum wait before the next one. It uses the
// faster of the last two scans, so that one wait for a lock does not postpone the next scan.
func (r *Rest) After(took time.Duration) time.Duration {
	typical := min(took, r.previous)
	r.previous = took
	return min(restFactor*typical, maxRest)
}
