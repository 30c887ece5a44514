package readplan

import "time"

// Fleet is the number of workers of all groups. Each of them reads every event, so they share one
// budget: together they poll and write about as often as [smallFleet] workers would.
type Fleet int64

const (
	// smallFleet is the largest number of workers that keep the intervals of a single worker.
	smallFleet = 4
	// largeFleet limits the stretch to a factor of ten, and with it the added latency.
	largeFleet = 10 * smallFleet
)

// Stretch converts the interval of a single worker to that of a worker in the fleet.
func (f Fleet) Stretch(interval time.Duration) time.Duration {
	workers := min(max(f, smallFleet), largeFleet)
	return interval * time.Duration(workers) / smallFleet
}
