// Package poolshare keeps handlers from exhausting a connection pool. The handlers of all
// subscribers and workers together get at most half of the connections. The other half remains for
// the service, for the worker, and for handlers that take a second connection.
package poolshare

import (
	"runtime"
	"slices"
	"sync"
	"time"
	"weak"
)

// Slots returns how many connections of a pool the handlers may use together.
func Slots(poolSize int) int { return max(1, poolSize/2) }

// shares maps a weak pointer to a pool to its *Share.
var shares sync.Map

// Of returns the process-wide [Share] of pool. It does not keep the pool from being garbage
// collected.
func Of[P any](pool *P) *Share {
	key := weak.Make(pool)
	share, known := shares.LoadOrStore(key, &Share{})
	if !known {
		runtime.AddCleanup(pool, func(key weak.Pointer[P]) { shares.Delete(key) }, key)
	}
	return share.(*Share)
}

// Share is a semaphore with fair queuing between subscribers. The zero value is ready for use.
//
// Two rules keep a slow subscriber from starving the others:
//
//   - If there are several subscribers, the last free slot goes only to one that has no slot.
//   - A free slot goes to the waiting subscriber with the fewest slots. Among equals, it goes to
//     the one that has held slots for the shortest time.
type Share struct {
	mu          sync.Mutex
	slots       int
	taken       int
	subscribers map[string]*Subscriber
	waiting     []*waiter // in order of arrival
	// virtualTime is the highest usage that any subscriber had when it was granted a slot. Each
	// request raises the subscriber's usage to at least this value, so that an idle subscriber
	// cannot build up credit.
	virtualTime time.Duration
}

// Subscriber is one subscriber's handle on a [Share].
type Subscriber struct {
	share *Share
	taken int
	usage time.Duration // the total time for which the subscriber has held slots
}

type waiter struct {
	subscriber *Subscriber
	granted    chan struct{}
}

// Join returns the subscriber with the given name, and adds it if it is new.
func (s *Share) Join(name string) *Subscriber {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subscribers == nil {
		s.subscribers = make(map[string]*Subscriber)
	}
	if s.subscribers[name] == nil {
		s.subscribers[name] = &Subscriber{share: s}
	}
	return s.subscribers[name]
}

// Take waits for a free slot, and reports false if cancel is closed first. slots is the current
// capacity, which the caller passes each time because a *sql.DB can be resized.
func (sub *Subscriber) Take(slots int, cancel <-chan struct{}) bool {
	w := sub.enqueue(slots)
	select {
	case <-w.granted:
		return true
	case <-cancel:
	}
	withdrawn := sub.share.withdraw(w)
	if !withdrawn { // The slot was granted at the same moment.
		sub.Release(0)
	}
	return false
}

// Release returns a slot that was held for the given time.
func (sub *Subscriber) Release(held time.Duration) {
	s := sub.share
	s.mu.Lock()
	defer s.mu.Unlock()
	sub.usage += held
	sub.taken--
	s.taken--
	s.grant()
}

func (sub *Subscriber) enqueue(slots int) *waiter {
	s := sub.share
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &waiter{subscriber: sub, granted: make(chan struct{})}
	sub.usage = max(sub.usage, s.virtualTime)
	s.slots = slots
	s.waiting = append(s.waiting, w)
	s.grant()
	return w
}

// withdraw removes a waiter from the queue, and reports whether it was still there.
func (s *Share) withdraw(w *waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, w)
	if i < 0 {
		return false
	}
	s.waiting = slices.Delete(s.waiting, i, i+1)
	return true
}

// grant hands out free slots by the rules of [Share]. The caller must hold s.mu.
func (s *Share) grant() {
	for s.taken < s.slots && len(s.waiting) > 0 {
		next := 0
		for i, w := range s.waiting {
			if w.subscriber.precedes(s.waiting[next].subscriber) {
				next = i
			}
		}
		w := s.waiting[next]
		lastSlot := s.taken == s.slots-1
		if lastSlot && w.subscriber.taken > 0 && len(s.subscribers) > 1 {
			return
		}
		s.waiting = slices.Delete(s.waiting, next, next+1)
		s.virtualTime = max(s.virtualTime, w.subscriber.usage)
		s.taken++
		w.subscriber.taken++
		close(w.granted)
	}
}

func (sub *Subscriber) precedes(other *Subscriber) bool {
	if sub.taken != other.taken {
		return sub.taken < other.taken
	}
	return sub.usage < other.usage
}
