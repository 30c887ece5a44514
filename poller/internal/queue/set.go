package queue

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/poller/internal/partition"
)

// Set combines the [Lanes] of all subscribers of a worker.
type Set struct {
	all  []*Lanes
	turn atomic.Uint32 // round-robin counter for [Set.Next]

	reclaimedAt time.Time // see [Set.Reclaim]
}

// Add adds the lanes of a subscriber. Call it before the set is used.
func (s *Set) Add(ls *Lanes) { s.all = append(s.all, ls) }

// Close drops the queued events. Rows that arrive afterwards are ignored.
func (s *Set) Close() { s.each((*Lanes).Close) }

// SetPartitions sets the partitions that this worker handles.
func (s *Set) SetPartitions(partitions partition.Set) {
	s.each(func(ls *Lanes) { ls.SetPartitions(partitions) })
}

func (s *Set) each(do func(*Lanes)) {
	for _, ls := range s.all {
		do(ls)
	}
}

// Discard drops all events that have not reached a handler, because another worker may own them
// now.
func (s *Set) Discard() { s.each((*Lanes).Discard) }

// AwaitInFlight calls [Lanes.AwaitInFlight] for each subscriber.
func (s *Set) AwaitInFlight() { s.each((*Lanes).AwaitInFlight) }

// Next returns the next event to handle, or nil. It serves the subscribers round-robin, so that
// fast subscribers advance together and can keep sharing fetches.
func (s *Set) Next() *Row {
	first := uint32(0)
	n := uint32(len(s.all))
	if n > 1 {
		first = s.turn.Add(1) % n
	}
	for i := range n {
		if r := s.all[(first+i)%n].Next(); r != nil {
			return r
		}
	}
	return nil
}

// CanStart reports whether a handler could be started now.
func (s *Set) CanStart() bool {
	return slices.ContainsFunc(s.all, func(ls *Lanes) bool { return ls.Startable() > 0 })
}

// ApplySettlements removes events from memory after their outcomes were committed.
func (s *Set) ApplySettlements(list []Settlement) {
	from := 0
	for i := range list {
		r := list[i].Row
		ls := s.all[r.Subscriber]
		if r.lanes == ls {
			s.countSharedSkip(r, -1)
		}
		if i+1 == len(list) || list[i+1].Row.Subscriber != r.Subscriber {
			ls.ApplySettlements(list[from : i+1])
			from = i + 1
		}
	}
}

// Idle returns the subset of partitions in which no subscriber has an event in flight.
func (s *Set) Idle(partitions partition.Set) partition.Set {
	s.each(func(ls *Lanes) { partitions = ls.Idle(partitions) })
	return partitions
}

// Counts returns the largest number of events that any one subscriber has in flight, and the total
// number of lanes (per-aggregate queues) that have a handler running.
func (s *Set) Counts() (inFlight, running int) {
	s.each(func(ls *Lanes) {
		events, lanes := ls.Counts()
		inFlight = max(inFlight, events)
		running += lanes
	})
	return inFlight, running
}

// InFlight returns the events of all subscribers that are fetched but not yet settled.
func (s *Set) InFlight() (rows []*Row) {
	s.each(func(ls *Lanes) { rows = append(rows, ls.InFlight()...) })
	return rows
}
