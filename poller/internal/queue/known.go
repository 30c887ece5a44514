package queue

import "slices"

// Known describes events that a subscriber's lanes already account for. A scan for missed events
// passes it to the database, which then need not send those events again.
type Known struct {
	InFlight []int64 // in ascending order
	Deferred []Deferred
}

// Deferred is a range of ids in which a lane will reload its aggregate's events.
type Deferred struct {
	Key         Aggregate
	First, Last int64
}

// Known returns events for which [Lanes.Covers] is true. Of those in flight, it lists only the ids
// above after.
func (ls *Lanes) Known(after int64) Known {
	return ls.known(func(r *Row) bool { return r.ID > after })
}

// KnownDeferred returns events that will be reloaded without another call of [Lanes.Defer].
func (ls *Lanes) KnownDeferred() Known {
	return ls.known(func(r *Row) bool { return r.reloadAfterSettle })
}

func (ls *Lanes) known(includes func(*Row) bool) (k Known) {
	ls.mu.Lock()
	for id, r := range ls.inFlight {
		if includes(r) {
			k.InFlight = append(k.InFlight, id)
		}
	}
	for key, l := range ls.byKey {
		if l.deferred.nonEmpty {
			k.Deferred = append(k.Deferred, Deferred{key, l.deferred.first, l.deferred.last})
		}
	}
	ls.mu.Unlock()
	slices.Sort(k.InFlight)
	return k
}
