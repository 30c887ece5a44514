package queue

import (
	"sync/atomic"

	"github.com/outbox/outbox/poller/internal/partition"
)

// Set has the lanes of all subscribers of a worker.
type Set struct {
	all  []*Lanes
	turn atomic.Uint32 // whose event a free goroutine takes next
}

// Add adds the lanes of a subscriber. Call it before the set is used.
func (s *Set) Add(ls *Lanes) { s.all = append(s.all, ls) }

// Close drops the queued events, and takes no more.
func (s *Set) Close() { s.each((*Lanes).Close) }

// Share sets whose events are handled here.
func (s *Set) Share(mine partition.Set) { s.each(func(ls *Lanes) { ls.Share(mine) }) }

func (s *Set) each(do func(*Lanes)) {
	for _, ls := range s.all {
		do(ls)
	}
}

// Discard drops everything that no handler has had: another worker may own it now.
func (s *Set) Discard() { s.each((*Lanes).Discard) }

// Next hands out an event, or nil. The subscribers take turns, which keeps quick ones together.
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

// Startable returns how many handlers could be started now.
func (s *Set) Startable() (n int) {
	s.each(func(ls *Lanes) { n += ls.Startable() })
	return n
}

// Settled ends the flight of events whose outcomes are committed.
func (s *Set) Settled(list []Settlement) { s.each(func(ls *Lanes) { ls.Settled(list) }) }

// Idle returns those of the partitions that have nothing in flight.
func (s *Set) Idle(of partition.Set) partition.Set {
	s.each(func(ls *Lanes) { of = ls.Idle(of) })
	return of
}

// Counts returns the most events that a subscriber has in flight, and how many handlers run.
func (s *Set) Counts() (inFlight, running int) {
	s.each(func(ls *Lanes) {
		own, active := ls.Counts()
		inFlight = max(inFlight, own)
		running = running + active
	})
	return inFlight, running
}

// Flying returns the events in flight.
func (s *Set) Flying() (rows []*Row) {
	s.each(func(ls *Lanes) { rows = append(rows, ls.Flying()...) })
	return rows
}
