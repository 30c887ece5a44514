package dispatch

import (
	"cmp"
	"sync"
	"time"
)

const (
	// minShared, firstShared and maxShared bound the number of events in a shared transaction.
	minShared   = 2
	firstShared = 16
	maxShared   = 128
	// sharedTarget is the duration that the number of events is chosen for.
	sharedTarget = 200 * time.Millisecond
	// sharedTimeout is below PostgreSQL's default deadlock_timeout, so that a shared transaction
	// gives way before the server aborts one of the service's.
	sharedTimeout = 800 * time.Millisecond
	// suspension is how long events run alone after a timeout. Handlers whose shared transactions
	// always deadlock thus lose less than a tenth of their time.
	suspension = 10 * time.Second
	// maxFailuresInARow also suspends sharing, for handlers that can only succeed alone.
	maxFailuresInARow = 10
)

// txSizer chooses how many events share a transaction. The zero value is ready for use.
type txSizer struct {
	mu             sync.Mutex
	size           int
	failures       int // since the last commit
	suspendedUntil time.Time
}

func (s *txSizer) limit(now time.Time) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Before(s.suspendedUntil) {
		return 1
	}
	return cmp.Or(s.size, firstShared)
}

func (s *txSizer) committed(events int, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = 0
	fitting := int(sharedTarget * time.Duration(events) / max(took, time.Millisecond))
	s.size = max(minShared, min(2*cmp.Or(s.size, firstShared), fitting, maxShared))
}

// failed shrinks the transactions, so that frequent failures undo little work.
func (s *txSizer) failed(events int) (inARow int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size = max(minShared, events/4)
	s.failures++
	return s.failures
}

func (s *txSizer) suspend(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspendedUntil = now.Add(suspension)
}
