package handlertx

import (
	"runtime"
	"slices"
	"sync"
	"weak"
)

// shares maps a weak pointer to a pool to its *poolShare.
var shares sync.Map

// shareOf returns the process-wide [poolShare] of pool. It does not keep the pool from being
// garbage collected.
func shareOf[P any](pool *P) *poolShare {
	key := weak.Make(pool)
	share, known := shares.LoadOrStore(key, &poolShare{})
	if !known {
		runtime.AddCleanup(pool, func(key weak.Pointer[P]) { shares.Delete(key) }, key)
	}
	return share.(*poolShare)
}

// poolShare divides a pool among the subscribers of a process, so that handlers can starve neither
// each other nor the service. It is a semaphore with one slot for each connection. The zero value
// is ready for use.
//
//  1. Handlers never take the last connection, unless the pool has only one. It remains for the
//     service, and for handlers that need a second connection.
//  2. Each subscriber has a fixed quota: an equal part of half of the pool, and at least one slot.
//  3. A subscriber may exceed its quota while handlers hold less than half of the pool, if all
//     others can still take their quotas at once.
//
// If the pool is too small for all quotas, none can be kept free. Calls then get their slots in
// order of arrival, and rule 3 has only its first condition.
//
//	pool  subscribers  quota  most for one  left if all stay busy  left at worst
//	4     1            2      2             2                      2
//	4     2            1      2             2                      1
//	4     3            1      1             1                      1
//	4     4            1      2             1                      1
//	20    2            5      10            10                     5
//	20    10           1      10            10                     1
type poolShare struct {
	mu      sync.Mutex
	size    int
	taken   map[string]int // the number of slots that each subscriber holds
	held    int            // their sum
	waiting []waiter       // in order of arrival
}

type waiter struct {
	subscriber string
	granted    chan struct{}
}

func (w waiter) hasSlot() bool {
	select {
	case <-w.granted:
		return true
	default:
		return false
	}
}

// Join adds the subscriber if it is new, and updates the size of the pool, which can change for a
// *sql.DB.
func (s *poolShare) Join(subscriber string, poolSize int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.taken == nil {
		s.taken = make(map[string]int)
	}
	if _, known := s.taken[subscriber]; !known {
		s.taken[subscriber] = 0
	}
	s.size = poolSize
}

// Capacity returns the most slots that one subscriber can hold, and the number of connections that
// the pool lacks for all quotas. Call Join first.
func (s *poolShare) Capacity() (slots, lacking int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	subscribers := len(s.taken)
	if s.tooSmall() {
		return s.half(), subscribers + 1 - s.size
	}
	return min(s.half(), s.limit()-(subscribers-1)*s.quota()), 0
}

func (s *poolShare) limit() int { return max(1, s.size-1) }
func (s *poolShare) half() int  { return max(1, s.size/2) }
func (s *poolShare) quota() int { return max(1, s.half()/len(s.taken)) }

func (s *poolShare) tooSmall() bool { return len(s.taken) > s.limit() }

// Take waits for a slot, and reports false if cancel is closed first. If no slot is free at once,
// it calls waiting, unless that is nil. Call Join first.
func (s *poolShare) Take(subscriber string, cancel <-chan struct{}, waiting func()) bool {
	w := s.enqueue(subscriber)
	if waiting != nil && !w.hasSlot() {
		waiting()
	}
	select {
	case <-w.granted:
		return true
	case <-cancel:
	}
	withdrawn := s.withdraw(w)
	if !withdrawn { // The slot was granted at the same moment.
		s.Release(subscriber)
	}
	return false
}

// Release returns a slot.
func (s *poolShare) Release(subscriber string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held--
	s.taken[subscriber]--
	s.grant()
}

func (s *poolShare) enqueue(subscriber string) waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := waiter{subscriber: subscriber, granted: make(chan struct{})}
	s.waiting = append(s.waiting, w)
	s.grant()
	return w
}

// withdraw removes a waiter from the queue, and reports whether it was still there.
func (s *poolShare) withdraw(w waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, w)
	if i < 0 {
		return false
	}
	s.waiting = slices.Delete(s.waiting, i, i+1)
	return true
}

// Full reports whether a further call of the subscriber would have to wait. Call Join first.
func (s *poolShare) Full(subscriber string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.admits(subscriber)
}

// admits applies the rules of [poolShare] to a further call of the subscriber.
func (s *poolShare) admits(subscriber string) bool {
	if s.held >= s.limit() {
		return false
	}
	if s.taken[subscriber] < s.quota() {
		return true
	}
	return s.held < s.half() && (s.tooSmall() || s.promised() < s.limit())
}

// promised returns how many slots would be held if all subscribers took their quotas.
func (s *poolShare) promised() (slots int) {
	quota := s.quota()
	for _, taken := range s.taken {
		slots += max(taken, quota)
	}
	return slots
}

// grant gives a slot to each waiter that the rules admit. The caller must hold s.mu.
func (s *poolShare) grant() {
	remaining := s.waiting[:0]
	for _, w := range s.waiting {
		if !s.admits(w.subscriber) {
			remaining = append(remaining, w)
			continue
		}
		s.held++
		s.taken[w.subscriber]++
		close(w.granted)
	}
	s.waiting = remaining
}
