package queue

import "github.com/outbox/outbox/poller/internal/partition"

// inFlightSet tracks the events that are in flight: fetched, but without a committed outcome.
type inFlightSet struct {
	inFlight     map[int64]*Row         // keyed by event id
	bytes        int                    // total size of the rows
	perPartition [partition.Count]int32 // number of rows in each partition

	redeliveredRows  int // number of replays and retries
	redeliveredBytes int // their total size
}

func (f *inFlightSet) isInFlight(id int64) bool {
	_, ok := f.inFlight[id]
	return ok
}

func (f *inFlightSet) addInFlight(r *Row) {
	f.inFlight[r.ID] = r
	f.bytes += r.size()
	f.perPartition[partition.Of(r.Aggregate.ID)]++
	if r.redelivered() {
		f.redeliveredRows++
		f.redeliveredBytes += r.size()
	}
}

// removeInFlight removes a row, and reports whether it was in flight.
func (f *inFlightSet) removeInFlight(r *Row) bool {
	if !f.isInFlight(r.ID) {
		return false
	}
	delete(f.inFlight, r.ID)
	f.bytes -= r.size()
	f.perPartition[partition.Of(r.Aggregate.ID)]--
	if r.redelivered() {
		f.redeliveredRows--
		f.redeliveredBytes -= r.size()
	}
	return true
}

// idle returns the subset of partitions that have no event in flight.
func (f *inFlightSet) idle(partitions partition.Set) (idle partition.Set) {
	for p, count := range f.perPartition {
		if count == 0 && partitions.Has(p) {
			idle |= 1 << p
		}
	}
	return idle
}
